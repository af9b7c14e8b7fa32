//! The OpenAPI description that the server gives, held against the server.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use testkit::{Bench, http};

use super::{OPERATOR, node, over_http, service, table};

struct Description(Value);

impl Description {
    fn resolve<'a>(&'a self, schema: &'a Value) -> &'a Value {
        match schema["$ref"].as_str() {
            Some(path) => self.resolve(self.0.pointer(&path[1..]).expect(path)),
            None => schema,
        }
    }

    /// Validates by the keywords of JSON Schema that the description uses; any other keyword fails the test.
    fn allows(&self, schema: &Value, value: &Value) -> bool {
        let schema = self.resolve(schema);
        let list = |rule: &Value| {
            rule.as_array()
                .cloned()
                .unwrap_or_else(|| vec![rule.clone()])
        };
        let matches = |rule| {
            list(rule)
                .iter()
                .filter(|one| self.allows(one, value))
                .count()
        };
        let fields = || value.as_object().into_iter().flatten();
        let mut rules = schema.as_object().expect("a schema").iter();
        rules.all(|(keyword, rule)| match keyword.as_str() {
            "description" | "discriminator" | "properties" => true,
            "type" => list(rule).iter().any(|name| is_of_type(value, name)),
            "const" | "enum" => list(rule).contains(value),
            "oneOf" => matches(rule) == 1,
            "anyOf" => matches(rule) >= 1,
            "minimum" => value.as_i64() >= rule.as_i64(),
            "maximum" => value.as_i64() <= rule.as_i64(),
            "maxLength" => value.as_str().map(|text| text.len() as u64) <= rule.as_u64(),
            "items" => list(value).iter().all(|item| self.allows(rule, item)),
            "required" => list(rule)
                .iter()
                .all(|name| fields().any(|(field, _)| name == field)),
            "additionalProperties" => fields().all(|(name, field)| {
                schema["properties"]
                    .get(name)
                    .is_some_and(|schema| self.allows(schema, field))
            }),
            _ => panic!("unknown keyword {keyword}"),
        })
    }

    /// Of several types, generated clients take the first whose required fields an answer has, and drop its other fields.
    fn first_fit<'a>(&'a self, schema: &'a Value, answer: &Value) -> &'a Value {
        let is_there = |name: &Value| name.as_str().and_then(|name| answer.get(name)).is_some();
        let fits = |one: &&Value| {
            self.resolve(one)["required"]
                .as_array()
                .into_iter()
                .flatten()
                .all(is_there)
        };
        schema["anyOf"]
            .as_array()
            .into_iter()
            .flatten()
            .find(fits)
            .unwrap_or(schema)
    }

    #[track_caller]
    fn check(&self, operation: &Value, reply: &http::Reply) {
        let responses = &operation["responses"];
        let response = responses
            .get(reply.status.to_string())
            .unwrap_or(&responses["default"]);
        let response = self.resolve(response);
        let (kind, answer) = match reply.body.split_once("data: ") {
            Some((_, event)) => ("text/event-stream", event.lines().next().expect("an event")),
            None => ("application/json", reply.body.as_str()),
        };
        let answer = serde_json::from_str(answer).expect("JSON");
        assert!(reply.head.contains(kind), "{reply:?}");
        let content = &response["content"][kind];
        let schema = content.get("x-data").unwrap_or(&content["schema"]);
        assert!(
            self.allows(self.first_fit(schema, &answer), &answer),
            "{reply:?}"
        );
        if let Some(error) = answer["error"].as_str() {
            let listed = format!("{} {error}", reply.status);
            assert!(
                response["description"].to_string().contains(&listed),
                "{listed}"
            );
        }
    }
}

fn is_of_type(value: &Value, name: &Value) -> bool {
    match value {
        Value::Null => name == "null",
        Value::Bool(_) => name == "boolean",
        Value::Number(number) => name == "number" || name == "integer" && !number.is_f64(),
        Value::String(_) => name == "string",
        Value::Array(_) => name == "array",
        Value::Object(_) => name == "object",
    }
}

#[test]
fn the_description_fits_the_server() {
    let bench = Bench::start();
    let (_node, port) = node(&bench, OPERATOR);
    let _site = service(&bench);
    let description = Description(http::get(port, "/api/openapi.json").json());
    let (paths, post) = (
        &description.0["paths"],
        &description.0["paths"]["/api"]["post"],
    );
    let requests = &post["requestBody"]["content"]["application/json"]["schema"];

    // Generators make a class of each name, and follow only references to whole schemas.
    let schemas = description.0["components"]["schemas"]
        .as_object()
        .expect("schemas");
    assert!(
        schemas
            .keys()
            .all(|name| name.starts_with(char::is_uppercase))
    );
    assert!(!description.0.to_string().contains("/properties/"));

    // The server names its operations, and the fields of each, when it meets an unknown one.
    let message = |request| {
        over_http(port, &request)["message"]
            .as_str()
            .expect("an error")
            .to_owned()
    };
    let mut described = Vec::new();
    for request in requests["oneOf"].as_array().expect("operations") {
        let fields = description.resolve(request)["properties"]
            .as_object()
            .expect("fields");
        let op = fields["op"]["const"].as_str().expect("a name");
        described.push(op);
        assert_eq!(requests["discriminator"]["mapping"][op], request["$ref"]);
        let refusal = message(json!({ "op": op, "unknown": 1 }));
        let taken = refusal.split('`').skip(3).step_by(2).chain(["op", "id"]);
        let fields = fields.keys().map(String::as_str);
        assert_eq!(taken.collect::<BTreeSet<_>>(), fields.collect(), "{op}");
    }
    assert!(message(json!({})).ends_with(&format!(": {}", described.join(", "))));

    for (row, (mut request, expected)) in table("pass-0").into_iter().enumerate() {
        request["id"] = row.to_string().into();
        let is_described = description.allows(requests, &request);
        assert!(
            is_described || expected["error"] == "bad_request",
            "{request}"
        );
        description.check(post, &http::ask(port, "", &request.to_string()));
    }
    assert!(!description.allows(requests, &json!({ "op": "put", "key": "a", "value": 1 })));

    let queries = [
        "get?key=pass-0/door",
        "list?prefix=&count_only=true",
        "watch?prefix=&from=1&seconds=1",
        "elected?name=pass",
        "leader?",
        "members?",
        "services?name=pump",
        "history?name=pump",
    ];
    assert_eq!(paths.as_object().expect("paths").len(), 2 + queries.len());
    for (path, status) in [("/active/none", 503), ("/active/none?machine=", 400)] {
        let reply = http::get(port, path);
        assert_eq!(reply.status, status, "{reply:?}");
        let response = &paths["/active/{name}"]["get"]["responses"][status.to_string()];
        assert!(response["content"]["text/plain"].is_object(), "{status}");
        assert!(reply.head.contains("text/plain"), "{reply:?}");
    }
    for query in queries {
        let reply = http::get(port, &format!("/api/{query}"));
        assert_eq!(reply.status, 200, "{reply:?}");
        let (op, _) = query.split_once('?').expect("a query");
        description.check(&paths[format!("/api/{op}")]["get"], &reply);
    }
}
