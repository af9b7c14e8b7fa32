//! A write as it is stored in a log entry.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use raft::{ClientId, Command, Entry, Index, Payload, RequestNumber};

use crate::wire::{Write, append_to, from_slice};

/// Room for the encoding of a put beside its key and value.
const PUT_OVERHEAD: usize = 64;

/// The data of a command in the log.
#[derive(Debug, Encode, Decode)]
pub(crate) struct LoggedWrite {
    #[n(0)]
    pub(crate) settled: Option<RequestNumber>,
    #[n(1)]
    pub(crate) write: Write,
    #[n(2)]
    pub(crate) begun: Option<Index>,
    /// With a grant: the leader's random number for the lease's id.
    #[n(3)]
    pub(crate) lease_tag: Option<u32>,
}

impl LoggedWrite {
    pub(crate) fn read(data: &Bytes) -> Result<LoggedWrite, minicbor::decode::Error> {
        match LoggedWrite::read_put(data) {
            Some(put) => Ok(put),
            None => from_slice(data),
        }
    }

    /// A put without a lease, as this build writes it: most writes are. Its value is no copy but a part of
    /// the entry, which is little longer.
    pub(crate) fn read_put(data: &Bytes) -> Option<LoggedWrite> {
        let mut decoder = minicbor::Decoder::new(data);
        let fields = decoder.array().ok()??;
        let settled = decoder.decode().ok()?;
        let is_put = decoder.array().ok()? == Some(3) && decoder.u32().ok()? == 0;
        if !is_put {
            return None;
        }
        let key = data.slice_ref(decoder.bytes().ok()?);
        let value = data.slice_ref(decoder.bytes().ok()?);
        let begun = match fields {
            2 => None,
            3 => decoder.decode().ok()?,
            _ => return None,
        };
        (decoder.position() == data.len()).then_some(LoggedWrite {
            settled,
            write: Write::put(key, value),
            begun,
            lease_tag: None,
        })
    }
}

/// A client's command for the log.
pub fn command(
    client: ClientId,
    request: RequestNumber,
    settled: Option<RequestNumber>,
    begun: Option<Index>,
    write: Write,
) -> Command {
    tagged_command(client, request, settled, begun, write, None)
}

/// Like [`command`], but with a random number for the id of the lease that `write` grants.
pub fn tagged_command(
    client: ClientId,
    request: RequestNumber,
    settled: Option<RequestNumber>,
    begun: Option<Index>,
    write: Write,
    lease_tag: Option<u32>,
) -> Command {
    let mut data = Vec::with_capacity(match &write {
        Write::Put { key, value, .. } => key.len() + value.len() + PUT_OVERHEAD,
        _ => 0,
    });
    let logged = LoggedWrite {
        settled,
        write,
        begun,
        lease_tag,
    };
    append_to(&logged, &mut data);
    Command::new(client, request, data.into())
}

/// The leader's own command for the log; the number tells it which one was refused.
pub fn own_command(number: RequestNumber, write: Write) -> Command {
    command(OWN, number, None, None, write)
}

/// The client of the leader's own commands.
pub const OWN: ClientId = ClientId(0);

/// Whether any of these entries grants a lease with a tag. Release 0.6.0 would skip the tag and grant another id, so it
/// must neither receive such an entry nor read it from a disk.
pub fn has_lease_tag(entries: &[Entry]) -> bool {
    entries.iter().any(|entry| match &entry.payload {
        // The tag is the fourth field, and absent fields at the end are not encoded.
        Payload::Command(command) => {
            matches!(minicbor::Decoder::new(&command.data).array(), Ok(Some(4..)))
        }
        _ => false,
    })
}
