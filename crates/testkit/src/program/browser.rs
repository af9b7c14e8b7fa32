//! Chromium without a window, as its driver lets it be led (WebDriver).

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use super::http::send;
use crate::{TempDir, temp_dir, wait_for};

/// A browser, closed on drop.
pub struct Browser {
    driver: Child,
    port: u16,
    session: String,
    /// Chromium and its driver leave folders in their temporary directory.
    _temp: TempDir,
}

impl Browser {
    /// `None`, and why, where it is not installed.
    pub fn start() -> Option<Browser> {
        let temp = temp_dir();
        let started = Command::new("chromedriver")
            .arg("--port=0")
            .env("TMPDIR", temp.path())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn();
        let Ok(mut driver) = started else {
            let why = "chromedriver is not installed (chromium-driver)";
            crate::skip(why);
            return None;
        };
        let lines = BufReader::new(driver.stdout.take().expect("a pipe")).lines();
        let port = lines.map_while(Result::ok).find_map(|line| {
            let (_, port) = line.split_once("started successfully on port ")?;
            port.trim_end_matches('.').parse().ok()
        });
        let mut browser = Browser {
            driver,
            port: port.expect("it says where it listens"),
            session: String::new(),
            _temp: temp,
        };
        // Root has no sandbox, and a container little shared memory.
        let arguments = [
            "--headless=new",
            "--no-sandbox",
            "--disable-dev-shm-usage",
            "--disable-gpu",
            "--window-size=1280,1000",
        ];
        let options = json!({ "args": arguments });
        let wanted = json!({ "alwaysMatch": { "goog:chromeOptions": options } });
        let session = browser.order("POST", "/session", &json!({ "capabilities": wanted }));
        browser.session = session["sessionId"].as_str().expect("an id").to_owned();
        Some(browser)
    }

    fn order(&self, method: &str, path: &str, body: &Value) -> Value {
        let reply = send(self.port, method, path, "", &body.to_string()).expect("an answer");
        assert_eq!(reply.status, 200, "{path}: {reply:?}");
        reply.json()["value"].take()
    }

    /// Loads a page.
    pub fn open(&self, url: &str) {
        let path = format!("/session/{}/url", self.session);
        self.order("POST", &path, &json!({ "url": url }));
    }

    /// Gives the page the screen of a phone.
    pub fn as_phone(&self) {
        let screen = json!({ "width": 390, "height": 760, "deviceScaleFactor": 1, "mobile": true });
        let command = json!({ "cmd": "Emulation.setDeviceMetricsOverride", "params": screen });
        let path = format!("/session/{}/goog/cdp/execute", self.session);
        self.order("POST", &path, &command);
    }

    /// What a script returns.
    pub fn run(&self, script: &str) -> Value {
        let path = format!("/session/{}/execute/sync", self.session);
        self.order("POST", &path, &json!({ "script": script, "args": [] }))
    }

    /// Types into a field and ends with the Enter key.
    pub fn enter(&self, selector: &str, text: &str) {
        let found = json!({ "using": "css selector", "value": selector });
        let element = self.order(
            "POST",
            &format!("/session/{}/element", self.session),
            &found,
        );
        let element = element
            .as_object()
            .and_then(|ids| ids.values().next()?.as_str());
        let path = format!(
            "/session/{}/element/{}/value",
            self.session,
            element.expect("an element")
        );
        self.order("POST", &path, &json!({ "text": format!("{text}\u{E007}") }));
    }

    /// What the page shows there.
    pub fn text(&self, selector: &str) -> String {
        let script = format!("return document.querySelector({selector:?})?.innerText ?? ''");
        self.run(&script).as_str().unwrap_or_default().to_owned()
    }

    /// Waits until the page shows it there.
    #[track_caller]
    pub fn await_text(&self, selector: &str, expected: &str, patience: Duration) {
        let shown = wait_for(patience, || self.text(selector).contains(expected));
        assert!(shown, "{expected:?} is not in {:?}", self.text(selector));
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let path = format!("/session/{}", self.session);
        let _ = send(self.port, "DELETE", &path, "", "");
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}
