//! Certificates and keys that are given as content, as MQTT.js takes them. The library reads files at each connect, so
//! each is put into a file that only this process has.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::failure::Failure;

/// The files that stand for the content of options, as long as this lives.
#[derive(Default)]
pub(crate) struct PemFiles(Vec<PemFile>);

struct PemFile {
    option: &'static str,
    path: PathBuf,
    _file: Box<dyn Send + Sync>,
}

impl PemFiles {
    /// If the value of this option is PEM content, puts the path of a file with it in its place.
    pub(crate) fn take(
        &mut self,
        option: &'static str,
        value: &mut PathBuf,
    ) -> Result<(), Failure> {
        let Some(content) = value.to_str().filter(|text| text.contains("-----BEGIN ")) else {
            return Ok(());
        };
        let file = private_file(option, content).map_err(|error| {
            let message = format!("cannot keep the content of `{option}`: {error}; name a file");
            Failure::new("FILE", message)
        })?;
        value.clone_from(&file.path);
        self.0.push(file);
        Ok(())
    }

    /// The failure with the names of the options in place of the paths.
    pub(crate) fn reword(&self, mut failure: Failure) -> Failure {
        let mut files: Vec<&PemFile> = self.0.iter().collect();
        // One path may be the beginning of another.
        files.sort_by_key(|file| std::cmp::Reverse(Path::as_os_str(&file.path).len()));
        for PemFile { option, path, .. } in files {
            let name = format!("the content of `{option}`");
            failure.message = failure.message.replace(&*path.to_string_lossy(), &name);
        }
        failure
    }
}

/// A file in memory: the key reaches no disk, and none has to be writable.
#[cfg(target_os = "linux")]
fn private_file(option: &'static str, content: &str) -> io::Result<PemFile> {
    use std::os::fd::AsRawFd;

    let flags = rustix::fs::MemfdFlags::CLOEXEC;
    let mut file = std::fs::File::from(rustix::fs::memfd_create(option, flags)?);
    file.write_all(content.as_bytes())?;
    Ok(PemFile {
        option,
        path: format!("/proc/self/fd/{}", file.as_raw_fd()).into(),
        _file: Box::new(file),
    })
}

/// A temporary file that only this user can read.
#[cfg(not(target_os = "linux"))]
fn private_file(option: &'static str, content: &str) -> io::Result<PemFile> {
    let mut file = tempfile::NamedTempFile::new()?;
    file.write_all(content.as_bytes())?;
    Ok(PemFile {
        option,
        path: file.path().to_owned(),
        _file: Box::new(file),
    })
}
