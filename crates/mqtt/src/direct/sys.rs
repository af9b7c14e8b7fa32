//! Sockets between the processes of one machine. They have abstract Unix addresses, which only Linux has.

/// How many nodes on one machine can have a local socket of the same name.
const PLACES: usize = if cfg!(target_os = "linux") { 8 } else { 0 };

// Windows has no local addresses to use these with.
#[cfg(windows)]
pub(super) use tokio::net::{TcpListener as LocalListener, TcpStream as LocalStream};
#[cfg(unix)]
pub(super) use tokio::net::{UnixListener as LocalListener, UnixStream as LocalStream};

/// The addresses that the nodes of this machine try in turn for this name.
pub(super) fn local_addresses(name: &str) -> impl Iterator<Item = String> {
    (0..)
        .take(PLACES)
        .map(move |place: u8| format!("\0{name}-{place}"))
}

/// Listens at the first free address for this name.
#[cfg(unix)]
pub(super) fn listen(name: &str) -> Option<LocalListener> {
    local_addresses(name).find_map(|address| LocalListener::bind(address).ok())
}

#[cfg(windows)]
pub(super) fn listen(_: &str) -> Option<LocalListener> {
    None
}
