//! Connections, their limits, and the way of a request to its answer.

use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::{Semaphore, oneshot};

use crate::active;
use crate::confirmed::ConfirmedServices;
use crate::guard::Guard;
use crate::metrics::Sampler;
use crate::page;
use crate::reply::{Reply, refusal};
use crate::requests::Requests;
use crate::settings::Settings;
use crate::source::Source;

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

async fn serve(listener: TcpListener, settings: Settings, source: Source) {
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
                async move { Ok::<_, Infallible>(service.answer(request).await) }
            });
            let connection = http1::Builder::new()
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

struct Service {
    guard: Guard,
    sampler: Sampler,
    services: ConfirmedServices,
    requests: Requests,
    source: Source,
}

impl Service {
    fn new(settings: Settings, source: Source) -> Service {
        Service {
            requests: Requests::new(&settings, &source),
            guard: Guard::new(settings.token),
            sampler: Sampler::default(),
            services: ConfirmedServices::default(),
            source,
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> Reply {
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        let reads = head.method == Method::GET || head.method == Method::HEAD;
        // Health checks and scrapes are answered in a flood as well; the figures are at most fetched
        // four times a second.
        match path {
            "/healthz" if reads => return self.sampler.health(&self.source).await,
            "/readyz" if reads => return self.sampler.readiness(&self.source).await,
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
            _ if let Some(file) = file => file,
            "/metrics" if reads => self.sampler.exposition(&self.source, &self.services).await,
            _ if path == "/api" || path.starts_with("/api/") => {
                self.requests.answer(&head, body, access).await
            }
            _ => refusal(
                StatusCode::NOT_FOUND,
                "not_found",
                "there are /, /api, /metrics, /healthz, /readyz and /active/NAME",
            ),
        }
    }
}
