//! The dashboard answers its user only. `tests/browser/` tests the page itself.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use super::{User, waits};

/// Sends a request, which is a POST if it has a body. Returns the status and the body.
fn request(url: &str, headers: &str, body: Option<Value>) -> (u16, String) {
    let (address, path) = url.strip_prefix("http://").unwrap().split_once('/').unwrap();
    let (method, body) = body.map_or(("GET", String::new()), |body| ("POST", body.to_string()));
    let host = if headers.contains("Host") { String::new() } else { format!("Host: {address}\r\n") };
    let (mut stream, mut reply) = (TcpStream::connect(address).unwrap(), String::new());
    let content = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
    let text =
        format!("{method} /{path} HTTP/1.1\r\nConnection: close\r\n{host}{headers}{content}\r\n\r\n{body}");
    stream.write_all(text.as_bytes()).and_then(|()| stream.read_to_string(&mut reply)).unwrap();
    (reply[9..12].parse().unwrap(), reply.split_once("\r\n\r\n").unwrap().1.into())
}

#[test]
fn it_needs_the_token_and_this_host_and_keeps_its_address() {
    let user = User::new();
    user.runs("dashboard").refused(1, &["no node is running"]);
    let (mut node, _) = user.creates("plays");
    node.event("block");
    let addresses = user.objects("dashboard").remove(0);
    let url = addresses["url"].as_str().unwrap();
    let (origin, _) = url[..url.len() - 1].rsplit_once('/').unwrap();
    let _stalled = TcpStream::connect(&origin["http://".len()..]).unwrap();

    let pause = json!({ "session": "plays", "paused": true, "offline": false });
    for headers in [
        "Host: evil.example\r\n",
        "Host: 127.0.0.1.evil.example:80\r\n",
        "Origin: http://evil.example\r\n",
        "Origin: null\r\n",
    ] {
        assert_eq!(request(url, headers, None).0, 403, "{headers}");
        assert_eq!(request(&format!("{url}pause"), headers, Some(pause.clone())).0, 403, "{headers}");
    }
    for path in ["/", "/metrics", &format!("/{}/overview", "0".repeat(32))] {
        assert_eq!(request(&format!("{origin}{path}"), "", None).0, 403, "{path}");
    }
    assert_eq!(request(url, "Host: localhost:8080\r\n", None).0, 200);
    assert_eq!(request(url.trim_end_matches('/'), "", None).0, 307);

    let post = |path: &str, body| -> Value {
        serde_json::from_str(
            &request(&format!("{url}{path}"), &format!("Origin: {origin}\r\n"), Some(body)).1,
        )
        .unwrap()
    };
    assert_eq!(post("pause", pause)["command"], "pause");
    waits(&mut node, "paused with");
    let refused = post("limits", json!({ "disk": "1GB", "hours": "soon" }));
    assert!(refused["field"] == "hours" && refused["error"].as_str().unwrap().contains("22-7"), "{refused}");
    assert_eq!(post("limits", json!({ "monthly": "3GB" }))["usage"]["monthly"]["limit"], 3_000_000_000_u64);
    assert!(
        !post("write", json!({ "session": "plays", "prompt": "To", "seed": 1 }))["text"]
            .as_str()
            .unwrap()
            .is_empty()
    );

    node.interrupt();
    let mut again = user.starts("run");
    waits(&mut again, "paused with");
    let (_, metrics) = request(addresses["metrics"].as_str().unwrap(), "", None);
    assert!(metrics.contains("\ndriftless_monthly_traffic_limit_bytes 3000000000\n"), "{metrics}");
    assert!(
        metrics.lines().any(|line| line.starts_with("driftless_session_paused{") && line.ends_with(" 1")),
        "{metrics}"
    );
}
