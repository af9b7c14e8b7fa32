//! A tunnel to the broker by HTTP's CONNECT [RFC 9110, 9.3.6]. The proxy looks up the broker's name.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::ProxyUrl;
use crate::reason::DisconnectReason;
use crate::url::BrokerUrl;

/// The longest head of an answer, in bytes and in headers.
const MAX_HEAD: usize = 32 * 1024;
const MAX_HEADERS: usize = 128;

const NO_HTTP: &str = "it does not answer in HTTP; check its address and port";

/// Asks the proxy at the other end of `stream` for a tunnel. From then on `stream` leads to the broker.
pub(crate) async fn open(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    proxy: &ProxyUrl,
    broker: &BrokerUrl,
) -> Result<(), DisconnectReason> {
    let failed = |detail: String, is_refusal| DisconnectReason::Proxy {
        proxy: proxy.to_string(),
        broker: broker.authority(),
        detail,
        is_refusal,
    };
    let broke = |error: std::io::Error| {
        let detail = format!(
            "it closed the connection without an answer ({})",
            error.kind()
        );
        failed(detail, false)
    };
    let request = request(proxy, broker);
    stream.write_all(request.as_bytes()).await.map_err(broke)?;
    // Byte by byte: what follows the head is the broker's.
    let mut head = Vec::new();
    loop {
        head.push(stream.read_u8().await.map_err(broke)?);
        if head.len() > MAX_HEAD || !head.starts_with(&b"HTTP/"[..head.len().min(5)]) {
            return Err(failed(NO_HTTP.to_owned(), true));
        }
        if !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
            continue;
        }
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut answer = httparse::Response::new(&mut headers);
        match answer.parse(&head).ok().and(answer.code) {
            None | Some(..100) => return Err(failed(NO_HTTP.to_owned(), true)),
            Some(100..200) => head.clear(),
            Some(200..300) => return Ok(()),
            Some(status) => {
                let advice = advice(status, answer.headers, proxy, broker);
                return Err(failed(
                    format!("it answers with HTTP status {status}; {advice}"),
                    !may_pass(status),
                ));
            }
        }
    }
}

/// Whether a proxy may answer so because it is busy, or because the broker is down. One that discovers its routes has
/// none for a stopped broker, and answers 404.
pub(crate) fn may_pass(status: u16) -> bool {
    matches!(status, 404 | 408 | 425 | 429 | 500..600)
}

fn request(proxy: &ProxyUrl, broker: &BrokerUrl) -> String {
    let target = broker.authority();
    let login = proxy.address().credentials().map(|user| {
        let pair = STANDARD.encode(format!("{}:{}", user.username(), user.password()));
        format!("Proxy-Authorization: Basic {pair}\r\n")
    });
    let login = login.unwrap_or_default();
    format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\nUser-Agent: mqraft\r\n{login}\r\n")
}

/// None of the proxy's own words: they may repeat the request, with the password.
fn advice(
    status: u16,
    headers: &[httparse::Header<'_>],
    proxy: &ProxyUrl,
    broker: &BrokerUrl,
) -> String {
    let asks = |header: &&httparse::Header| header.name.eq_ignore_ascii_case("proxy-authenticate");
    let methods = headers.iter().filter(asks);
    let methods: String = methods
        .map(|header| String::from_utf8_lossy(header.value).to_lowercase())
        .collect();
    let port = broker.port();
    match status {
        407 if !methods.is_empty() && !methods.contains("basic") => {
            "it does not offer Basic authentication, the only kind that can be used; have it allow that, or go through a local relay such as Cntlm".to_owned()
        }
        407 if proxy.address().credentials().is_some() => {
            "check the user name and the password in the proxy's URL".to_owned()
        }
        407 => "write a user into the proxy's URL: http://USER:PASSWORD@HOST:PORT".to_owned(),
        404 | 500.. => "check the broker's address, and that the proxy can reach it".to_owned(),
        _ if port == 443 => "have it allow CONNECT to this host".to_owned(),
        _ => format!(
            "have it allow CONNECT to port {port} of this host, or use the broker's port 443 (wss://), which most proxies allow"
        ),
    }
}
