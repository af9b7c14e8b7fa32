//! The dashboard's files, which are in the program.

use hyper::StatusCode;

use crate::reply::{Reply, reply};

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const IMAGE: &str = "image/svg+xml";

const FILES: [(&str, &str, &str); 13] = [
    ("/", HTML, include_str!("../page/index.html")),
    ("/style.css", CSS, include_str!("../page/style.css")),
    ("/icon.svg", IMAGE, include_str!("../page/icon.svg")),
    ("/ask.js", SCRIPT, include_str!("../page/ask.js")),
    ("/cluster.js", SCRIPT, include_str!("../page/cluster.js")),
    ("/dom.js", SCRIPT, include_str!("../page/dom.js")),
    ("/history.js", SCRIPT, include_str!("../page/history.js")),
    ("/keys.js", SCRIPT, include_str!("../page/keys.js")),
    ("/orders.js", SCRIPT, include_str!("../page/orders.js")),
    ("/page.js", SCRIPT, include_str!("../page/page.js")),
    ("/server.js", SCRIPT, include_str!("../page/server.js")),
    ("/services.js", SCRIPT, include_str!("../page/services.js")),
    ("/tab.js", SCRIPT, include_str!("../page/tab.js")),
];

pub(crate) fn file(path: &str) -> Option<Reply> {
    let (_, content_type, text) = FILES.iter().find(|(name, ..)| *name == path)?;
    Some(reply(StatusCode::OK, content_type, *text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_may_serve_the_page_below_a_path() {
        for (name, _, text) in FILES {
            for absolute in ["=\"/", "(\"/api", "from \"/"] {
                assert!(!text.contains(absolute), "{name}: {absolute}");
            }
        }
    }
}
