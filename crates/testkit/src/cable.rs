//! A machine's link to the broker, which can be cut so that neither end is told.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// A TCP relay on loopback. It runs until the runtime that created it ends.
pub struct Cable {
    /// While this is true, the cable is [cut](Cable::cut).
    pub is_cut: watch::Sender<bool>,
    /// A change closes the current connections.
    pub resets: watch::Sender<()>,
    is_refusing: Arc<AtomicBool>,
    port: u16,
}

impl Cable {
    /// Starts a relay to the broker at this loopback port.
    pub async fn to(broker: u16) -> Cable {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await;
        let listener = listener.expect("a port");
        let cable = Cable {
            is_cut: watch::Sender::new(false),
            resets: watch::Sender::new(()),
            is_refusing: Arc::default(),
            port: listener.local_addr().expect("its number").port(),
        };
        let (is_cut, resets) = (cable.is_cut.clone(), cable.resets.clone());
        let is_refusing = Arc::clone(&cable.is_refusing);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                // Subscribe before the check, so that a concurrent `disconnect` cannot miss this connection.
                let resets = resets.subscribe();
                if !is_refusing.load(Ordering::SeqCst) {
                    tokio::spawn(relay(client, broker, is_cut.subscribe(), resets));
                }
            }
        });
        cable
    }

    /// The URL that clients use instead of the broker's.
    pub fn url(&self) -> String {
        format!("mqtt://127.0.0.1:{}", self.port)
    }

    /// Holds back all bytes. They arrive after [`Cable::mend`], as if TCP had retransmitted them.
    pub fn cut(&self) {
        self.is_cut.send_replace(true);
    }

    /// Closes the current connections, and each new one until [`Cable::mend`].
    pub fn disconnect(&self) {
        self.is_refusing.store(true, Ordering::SeqCst);
        self.resets.send_replace(());
    }

    /// Undoes [`Cable::cut`] and [`Cable::disconnect`].
    pub fn mend(&self) {
        self.is_refusing.store(false, Ordering::SeqCst);
        self.is_cut.send_replace(false);
    }
}

async fn relay(
    mut client: TcpStream,
    broker: u16,
    mut is_cut: watch::Receiver<bool>,
    mut resets: watch::Receiver<()>,
) {
    let mut copying = std::pin::pin!(async {
        let mut broker = TcpStream::connect((Ipv4Addr::LOCALHOST, broker)).await?;
        client.set_nodelay(true).and(broker.set_nodelay(true))?;
        copy_bidirectional(&mut client, &mut broker).await
    });
    loop {
        let is_open = !*is_cut.borrow_and_update();
        tokio::select! {
            biased;
            _ = resets.changed() => return,
            Ok(()) = is_cut.changed() => {}
            _ = &mut copying, if is_open => return,
        }
    }
}
