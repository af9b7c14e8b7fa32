//! A machine's link to the broker, which can be cut so that neither end is told.

use std::net::Ipv4Addr;

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Whole,
    /// Nothing passes. What was sent meanwhile arrives afterwards, as TCP repeats it.
    Silent,
    /// Connections end.
    Broken,
}

pub(crate) struct Cable {
    port: u16,
    state: watch::Sender<State>,
}

impl Cable {
    pub(crate) fn to(broker: u16, runtime: &Runtime) -> Cable {
        let listener = runtime.block_on(TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
        let listener = listener.expect("a port");
        let port = listener.local_addr().expect("its number").port();
        let (state, seen) = watch::channel(State::Whole);
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(carry(client, broker, seen.clone()));
            }
        });
        Cable { port, state }
    }

    pub(crate) fn url(&self) -> String {
        format!("mqtt://127.0.0.1:{}", self.port)
    }

    pub(crate) fn set(&self, state: State) {
        self.state.send_replace(state);
    }
}

async fn carry(mut client: TcpStream, broker: u16, mut state: watch::Receiver<State>) {
    let copy = async {
        let mut broker = TcpStream::connect((Ipv4Addr::LOCALHOST, broker)).await?;
        client.set_nodelay(true).and(broker.set_nodelay(true))?;
        copy_bidirectional(&mut client, &mut broker).await
    };
    let mut copy = std::pin::pin!(copy);
    loop {
        let now = *state.borrow_and_update();
        tokio::select! {
            biased;
            changed = state.changed(), if now != State::Broken => if changed.is_err() { return },
            _ = &mut copy, if now == State::Whole => return,
            else => return,
        }
    }
}
