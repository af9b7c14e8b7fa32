//! Opening a data directory: checking whose it is, locking it, and removing leftovers.

use crate::disk::Disk;
use crate::error::{Doing, OpenError};
use crate::files::{self, Name};
use crate::segment::Found;

/// The files of a directory that is ours or empty.
pub(crate) fn list<D: Disk>(disk: &D) -> Result<Vec<String>, OpenError> {
    let names = disk.list().doing("list", &disk.describe())?;
    let is_ours = |name: &String| [files::IDENTITY, files::GIVEN_UP].contains(&name.as_str());
    let ours = names.iter().any(is_ours);
    match names.iter().find(|name| files::is_foreign(name)) {
        Some(file) if !ours => Err(OpenError::ForeignDirectory {
            path: disk.describe(),
            file: file.clone(),
        }),
        _ => Ok(names),
    }
}

pub(crate) fn lock<D: Disk>(disk: &mut D) -> Result<(), OpenError> {
    let path = disk.describe();
    match disk.lock() {
        Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {
            Err(OpenError::Locked { path })
        }
        result => Ok(result.doing("lock", &path)?),
    }
}

/// Removes what an unfinished creation left. Anything that was ever used has an identity, so files
/// that show use mean that it was lost.
pub(crate) fn remove_leftovers<D: Disk>(disk: &D, names: &[String]) -> Result<(), OpenError> {
    for name in names {
        let used = match Name::parse(name) {
            Name::Segment(1) => Found::is_used(disk, name)?,
            Name::Segment(_) | Name::Snapshot(_) => true,
            Name::Temporary | Name::Identity | Name::GivenUp | Name::Foreign => false,
        };
        if used {
            return Err(OpenError::Missing {
                file: files::IDENTITY.to_owned(),
            });
        }
    }
    for name in names {
        if matches!(Name::parse(name), Name::Segment(_) | Name::Temporary) {
            disk.remove(name).doing("remove", name)?;
        }
    }
    Ok(())
}
