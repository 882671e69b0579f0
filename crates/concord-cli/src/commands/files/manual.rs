//! The manual pages.

use std::fs;
use std::path::Path;

use clap::CommandFactory as _;

use crate::args::{Cli, Output};
use crate::error::CliError;
use crate::output::Out;

/// Prints the manual page, or writes the pages of all commands into a directory.
pub(crate) fn write(dir: Option<&Path>) -> Result<(), CliError> {
    if let Some(dir) = dir {
        let written = fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Cli::command(), dir));
        return written.map_err(|error| {
            let what = format!("cannot write the manual pages to {}", dir.display());
            CliError::io(&what, error)
        });
    }
    let mut page = Vec::new();
    let written = clap_mangen::Man::new(Cli::command()).render(&mut page);
    written.map_err(|error| CliError::io("cannot create the manual page", error))?;
    let mut out = Out::new(Output::Table);
    out.bytes(&page)?;
    out.flush()
}
