//! Certificates, keys and passwords in files, read again at each connect: a renewed one costs no restart.
//!
//! A file may be read while it is being replaced, or when its disk is not mounted. What was read last
//! and could be used stays in use then.

use std::sync::Arc;

use tokio_rustls::rustls::ClientConfig;

use crate::input;
use crate::options::{Options, OptionsError};
use crate::tls;
use crate::url::Credentials;

impl Options {
    /// Whether the files can be used as they are now: as [`crate::connect`] finds out at its start.
    ///
    /// # Errors
    /// The first that cannot, with what to do about it.
    pub fn check_files(&self) -> Result<(), OptionsError> {
        Secrets::read(self).map(|_| ())
    }

    /// Checks the options and their files without connecting.
    ///
    /// # Errors
    /// Fails like [`crate::connect`].
    pub fn check(&self) -> Result<(), OptionsError> {
        self.validate().and_then(|()| self.check_files())
    }
}

/// What lets us in, from [`Options`] and the files that they name.
#[derive(Clone)]
pub(crate) struct Secrets {
    /// `None` without TLS.
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) credentials: Option<Credentials>,
}

impl Secrets {
    /// Reads all files.
    pub(crate) fn read(options: &Options) -> Result<Self, OptionsError> {
        let tls = match options.broker.scheme().is_tls() {
            true => Some(tls::client_config(&options.tls, options.effective_alpn())?),
            false => None,
        };
        let credentials = match (options.effective_credentials(), &options.password_file) {
            (Some(given), Some(file)) => {
                let password = input::read_password(file).map_err(OptionsError::PasswordFile)?;
                Some(Credentials::new(given.username(), password))
            }
            (given, _) => given.cloned(),
        };
        Ok(Self { tls, credentials })
    }

    /// Whether there is no password where there was one: the file is being written.
    fn lacks_password(&self, before: &Self) -> bool {
        let length = |secrets: &Self| {
            let credentials = secrets.credentials.as_ref();
            credentials.map_or(0, |credentials| credentials.password().len())
        };
        length(self) == 0 && length(before) > 0
    }
}

/// The last secrets that could be used.
pub(crate) struct Keeper {
    pub(crate) secrets: Secrets,
    /// What was last said to be wrong with the files.
    told: Option<String>,
}

impl Keeper {
    pub(crate) fn new(secrets: Secrets) -> Self {
        let told = None;
        Self { secrets, told }
    }

    /// Reads the files again; what is wrong with them, if it was not said before.
    pub(crate) async fn refresh(&mut self, options: &Options) -> Option<String> {
        let options = options.clone();
        // The authorities of a system are a few hundred files.
        let read = crate::rt::spawn_blocking(move || Secrets::read(&options))
            .await
            .ok()?;
        let fault = match read {
            Ok(secrets) if !secrets.lacks_password(&self.secrets) => {
                self.secrets = secrets;
                self.told = None;
                return None;
            }
            Ok(_) => "the password file is empty".to_owned(),
            Err(error) => error.to_string(),
        };
        let is_news = self.told.as_ref() != Some(&fault);
        self.told = Some(fault.clone());
        is_news.then_some(fault)
    }
}
