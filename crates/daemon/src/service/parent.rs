//! The child's end of the channel to its node or launcher. `config/notice.rs` has the other end.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedWriteHalf;
use tokio::sync::{Mutex, mpsc, watch};

use super::config::Notice;
use super::env_file::Contents;

/// How long the parent may take to read a file.
const PATIENCE: Duration = Duration::from_secs(5);

pub(super) struct Parent {
    /// With the number of the last request.
    requests: Mutex<(OwnedWriteHalf, u64)>,
    answer: watch::Receiver<(u64, Result<Contents, String>)>,
    notices: Mutex<mpsc::UnboundedReceiver<Notice>>,
}

impl Parent {
    /// Begins to read stdin. This process must not `exec` afterwards, or notices are lost.
    pub(super) fn listen() -> io::Result<Parent> {
        let socket =
            std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        socket.set_nonblocking(true)?;
        let (reader, writer) = UnixStream::from_std(socket)?.into_split();
        let (answered, answer) = watch::channel((0, Ok(Contents::default())));
        let (noticed, notices) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            let mut lines = BufReader::new(reader).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                match serde_json::from_str(&line) {
                    Ok(Notice::EnvFile(number, file)) => drop(answered.send((number, file))),
                    Ok(notice) => drop(noticed.send(notice)),
                    Err(_) => return,
                }
            }
        });
        Ok(Parent {
            requests: Mutex::new((writer, 0)),
            answer,
            notices: Mutex::new(notices),
        })
    }

    /// The next change of the section; `None` once the parent has gone. Safe to cancel.
    pub(super) async fn next_notice(&self) -> Option<Notice> {
        self.notices.lock().await.recv().await
    }

    /// The `env-file` as it is now. `None` if the parent does not answer.
    pub(super) async fn read_env_file(&self) -> Option<Result<Contents, String>> {
        let ask = async {
            let number = {
                let (writer, last) = &mut *self.requests.lock().await;
                *last += 1;
                writer.write_u64(*last).await.ok()?;
                *last
            };
            let mut answer = self.answer.clone();
            let answer = answer.wait_for(|(answered, _)| *answered >= number).await;
            Some(answer.ok()?.1.clone())
        };
        tokio::time::timeout(PATIENCE, ask).await.ok()?
    }
}
