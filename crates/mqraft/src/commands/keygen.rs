//! `mqraft keygen`.

use std::path::PathBuf;

use clap::Args;
use daemon::exit::Failure;
use serde_json::json;

use crate::context::Context;
use crate::{output, secret_file};

/// Creates a cluster key: the secret that all nodes and clients share.
#[derive(Args)]
pub(crate) struct Keygen {
    /// Writes it to a new file that only its owner can read [default: `-`, which is stdout]
    file: Option<PathBuf>,
}

impl Keygen {
    pub(crate) fn run(self, context: &Context) -> Result<(), Failure> {
        let format = context.format;
        let key = raft_over_mqtt::generate_cluster_key()?.to_text();
        let Some(path) = self.file.filter(|file| file.as_os_str() != "-") else {
            return output::answer(format, || key.clone(), || json!({ "cluster_key": key }));
        };
        secret_file::write_key(&path, &key)?;
        let shown = path.display().to_string();
        let text = format!(
            "wrote {shown}: every node and client needs a copy, at the default place (/etc/mqraft/cluster.key for root) or named by --cluster-key-file"
        );
        output::answer(format, || text, || json!({ "key_file": shown }))
    }
}
