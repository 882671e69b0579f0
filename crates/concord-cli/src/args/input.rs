//! The arguments that say how `import`, `put-many` and `diff` read a file.

use clap::{Args, ValueEnum};

use crate::error::CliError;

/// How the records of a file are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum InputFormat {
    /// Records as JSON.
    Json,
    /// One JSON object. Each field is a key.
    Object,
    /// Nested JSON objects, which may have comments. `host` in the object `db` is the key `db/host`.
    JsonNested,
    /// A table whose first line names the columns `key` and `value`.
    Csv,
    /// Such a table with tabs and with the quotes of CSV, as spreadsheets write it.
    TsvQuoted,
    /// Such a table with tabs and with escapes such as \n, as PostgreSQL, MySQL and jq write it.
    TsvEscaped,
    /// Such a table with tabs, in which quotes and backslashes are text, as SQLite writes it.
    TsvPlain,
    /// Lines of NAME=VALUE, as in a .env file.
    Env,
    /// Such lines with the quoting of a shell, as `printf %q` writes them.
    EnvShell,
    /// Such lines with escapes in single quotes, as python-dotenv writes them.
    EnvPython,
    /// TOML. `host` in the table `db` is the key `db/host`.
    Toml,
    /// YAML 1.2. `host` in the mapping `db` is the key `db/host`.
    Yaml,
    /// A .properties file of Java. `db.host` is the key `db/host`.
    Properties,
    /// Whole files, byte for byte. The key is the name of the file, or its path within a folder.
    File,
}

/// How a file is read.
#[derive(Debug, Default, Args)]
pub(crate) struct InputArgs {
    /// The format of the file. Without it, names that end in .csv, .tsv, .env, .toml, .yaml, .yml and .properties give the
    /// format, and all other input is records in JSON. A line that programs read in different ways is then an error.
    #[arg(long, value_enum)]
    pub(crate) format: Option<InputFormat>,
    /// In a table: leave out the column with this name. Can be repeated.
    #[arg(long, value_name = "NAME")]
    pub(crate) skip_column: Vec<String>,
    /// In a table: remove spaces around cells, except within quotes.
    #[arg(long)]
    pub(crate) trim: bool,
    /// In a .env file: store ${NAME} as it is written.
    #[arg(long)]
    pub(crate) keep_variables: bool,
}

impl InputArgs {
    /// Rejects an option that has no effect on this format.
    pub(crate) fn check(&self, format: InputFormat) -> Result<(), CliError> {
        use InputFormat::{Csv, Env, EnvPython, EnvShell, TsvEscaped, TsvPlain, TsvQuoted};

        let is_for_table = self.trim || !self.skip_column.is_empty();
        let message = if is_for_table && ![Csv, TsvQuoted, TsvEscaped, TsvPlain].contains(&format) {
            "--trim and --skip-column are for tables: give the format with --format"
        } else if self.keep_variables && ![Env, EnvShell, EnvPython].contains(&format) {
            "--keep-variables is for .env files: give the format with --format"
        } else {
            return Ok(());
        };
        Err(CliError::Usage(message.to_owned()))
    }
}
