//! Connections, their limits, and the way of a request to its answer.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::{CONTENT_SECURITY_POLICY, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, oneshot};

use crate::active;
use crate::confirmed::ConfirmedServices;
use crate::frame;
use crate::guard::Guard;
use crate::metrics::Sampler;
use crate::page;
use crate::reply::{Reply, refusal, until};
use crate::requests::Requests;
use crate::settings::{ServerSettings, Settings};
use crate::source::Source;
use crate::token::Token;

/// How many connections there may be at once; more wait until one ends.
const MAX_CONNECTIONS: usize = 128;

/// How long a connection may be without a request, or in the middle of one's head.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The longest head of a request, in bytes.
const MAX_HEAD: usize = 16 << 10;

/// A running server. It ends when this is dropped.
#[derive(Debug)]
pub struct Door {
    address: SocketAddr,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Door {
    /// The address that the server listens on, with the port that was drawn for port 0.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Door {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Starts a server on a thread of its own.
///
/// # Errors
/// When it cannot listen there.
pub fn open(settings: Settings, source: Source) -> io::Result<Door> {
    open_with(settings.into(), source)
}

/// As [`open`], with all settings.
///
/// # Errors
/// As [`open`].
pub fn open_with(settings: ServerSettings, source: Source) -> io::Result<Door> {
    let listener = TcpListener::bind(settings.address)?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    let (stop, stopped) = oneshot::channel::<()>();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let thread = std::thread::Builder::new()
        .name("mqraft-http".to_owned())
        .spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    () = serve(listener, settings, source) => {}
                    _ = stopped => {}
                }
            });
            // What is under way is not waited for.
            runtime.shutdown_background();
        })?;
    Ok(Door {
        address,
        stop: Some(stop),
        thread: Some(thread),
    })
}

async fn serve(listener: TcpListener, settings: ServerSettings, source: Source) {
    let listener = match tokio::net::TcpListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return tracing::error!("the HTTP server cannot start: {error}"),
    };
    let service = Arc::new(Service::new(settings, source));
    let room = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok(place) = Arc::clone(&room).acquire_owned().await else {
            return;
        };
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            // Out of file handles, mostly: some come back as connections end.
            Err(error) => {
                tracing::debug!("no HTTP connection accepted: {error}");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let _ = stream.set_nodelay(true);
        let service = Arc::clone(&service);
        tokio::spawn(async move {
            let answer = service_fn(|request| {
                let service = Arc::clone(&service);
                async move { Ok::<_, !>(service.answer(request).await) }
            });
            let Ok(is_check) = tokio::time::timeout(HEAD_TIMEOUT, begins_with_check(&stream)).await
            else {
                return;
            };
            let connection = http1::Builder::new()
                .half_close(is_check)
                .timer(TokioTimer::new())
                .header_read_timeout(HEAD_TIMEOUT)
                .max_buf_size(MAX_HEAD)
                .serve_connection(TokioIo::new(stream), answer);
            if let Err(error) = connection.await {
                tracing::debug!("HTTP connection ended: {error}");
            }
            drop(place);
        });
    }
}

/// Whether a connection's first request is a health check or a scrape. Their senders may close their side before the
/// answer, as `nc` does. For any other request that means that the reader has gone, which ends a watch.
async fn begins_with_check(stream: &TcpStream) -> bool {
    let mut first = [0; 32];
    let length = stream.peek(&mut first).await.unwrap_or(0);
    let first = String::from_utf8_lossy(&first[..length]);
    let path = first.split([' ', '?']).nth(1).unwrap_or_default();
    first.starts_with("OPTIONS ")
        || active::is_path(path)
        || ["/healthz", "/readyz", "/metrics"].contains(&path.trim_end_matches('/'))
}

struct Service {
    /// The content security policy of the page.
    policy: HeaderValue,
    guard: Guard,
    sampler: Sampler,
    services: ConfirmedServices,
    requests: Requests,
    source: Source,
}

impl Service {
    fn new(settings: ServerSettings, source: Source) -> Service {
        Service {
            requests: Requests::new(&settings, &source),
            policy: frame::policy(&settings.allow_frame),
            guard: Guard::new(settings.token, settings.read_token),
            sampler: Sampler::default(),
            services: ConfirmedServices::default(),
            source,
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> Reply {
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        let reads = head.method == Method::GET || head.method == Method::HEAD;
        // Health checks are answered in a flood as well; the figures are at most fetched
        // four times a second.
        // HAProxy checks with OPTIONS, and for the path /, unless it is told otherwise.
        let options = head.method == Method::OPTIONS;
        match path.trim_end_matches('/') {
            "/healthz" if reads || options => return self.sampler.health(&self.source).await,
            "" | "*" if options => return self.sampler.health(&self.source).await,
            "/readyz" if reads || options => return self.sampler.readiness(&self.source).await,
            _ if active::is_path(path) => {
                return active::answer(&head, &self.source, &self.services).await;
            }
            _ => {}
        }
        let file = page::file(path).filter(|_| reads);
        let access = match self.guard.check(&head, file.is_some()) {
            Ok(access) => access,
            Err(refusal) => return refusal,
        };
        match path {
            _ if let Some(mut file) = file => {
                file.headers_mut()
                    .insert(CONTENT_SECURITY_POLICY, self.policy.clone());
                file
            }
            "/metrics" if reads => self.sampler.exposition(&self.source, &self.services).await,
            _ if path == "/api" || path.starts_with("/api/") => {
                let replaced = self.guard.token_of(access).map(Token::replaced);
                let reply = self.requests.answer(&head, body, access).await;
                match replaced {
                    Some(replaced) => until(reply, replaced),
                    None => reply,
                }
            }
            _ => refusal(
                StatusCode::NOT_FOUND,
                "not_found",
                "there are /, /api, /metrics, /healthz, /readyz and /active/NAME",
            ),
        }
    }
}
