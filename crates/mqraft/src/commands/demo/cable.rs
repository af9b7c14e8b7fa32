//! A machine's connection to the demo's broker, which can be cut.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// A relay on loopback. While it is cut, nothing passes and no connection is closed, as with a real cable.
pub(super) struct Cable {
    address: SocketAddr,
    is_cut: watch::Sender<bool>,
}

impl Cable {
    pub(super) async fn to_port(broker: u16) -> io::Result<Cable> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let (is_cut, state) = watch::channel(false);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, broker, state.clone()));
            }
        });
        Ok(Cable { address, is_cut })
    }

    pub(super) fn url(&self) -> String {
        format!("mqtt://{}", self.address)
    }

    pub(super) fn set_cut(&self, is_cut: bool) {
        self.is_cut.send_replace(is_cut);
    }
}

async fn relay(
    mut client: TcpStream,
    port: u16,
    mut is_cut: watch::Receiver<bool>,
) -> io::Result<()> {
    let mut broker = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    client.set_nodelay(true)?;
    broker.set_nodelay(true)?;
    tokio::select! {
        biased;
        _ = is_cut.wait_for(|is_cut| *is_cut) => {}
        ended = tokio::io::copy_bidirectional(&mut client, &mut broker) => return ended.map(drop),
    }
    let _ = is_cut.wait_for(|is_cut| !is_cut).await;
    Ok(())
}
