//! Tests of the commands' arguments, input, output and errors.

mod bench;
mod causes;
mod cli;
mod demo;
mod escapes;
mod export;
mod full_pipe;
mod init;
mod input;
mod overwriting;
mod secrets;
mod setup;
mod status;
mod systemd;
mod terminal;
mod timeout;
