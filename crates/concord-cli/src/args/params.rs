//! The parameters of expressions.

use clap::Args;
use concord_kv::Document;
use concord_value::{document_from_json, document_from_value};

/// The values of the parameters in the expressions of a command.
#[derive(Clone, Debug, Args)]
pub(crate) struct ParamArgs {
    /// Give a parameter of the expression a value in JSON, for example age=30. Can be repeated.
    #[arg(long, value_name = "NAME=JSON", value_parser = json, help_heading = "Parameters")]
    param: Vec<(String, Document)>,
    /// Give a parameter of the expression a text, which needs no quotes. Can be repeated.
    #[arg(long, value_name = "NAME=TEXT", value_parser = text, help_heading = "Parameters")]
    param_text: Vec<(String, Document)>,
}

impl ParamArgs {
    /// Returns the names with their values.
    pub(crate) fn all(&self) -> impl Iterator<Item = &(String, Document)> {
        self.param.iter().chain(&self.param_text)
    }
}

fn split(written: &str) -> Result<(&str, &str), String> {
    let parts = written.split_once('=').filter(|(name, _)| !name.is_empty());
    parts.ok_or_else(|| "must be a name, `=` and a value".to_owned())
}

fn json(written: &str) -> Result<(String, Document), String> {
    let (name, value) = split(written)?;
    let value =
        document_from_json(value).map_err(|error| format!("{error}; for a text, use --param-text"))?;
    Ok((name.to_owned(), value))
}

fn text(written: &str) -> Result<(String, Document), String> {
    let (name, value) = split(written)?;
    let value = document_from_value(&value.into()).map_err(|error| error.to_string())?;
    Ok((name.to_owned(), value))
}
