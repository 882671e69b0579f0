//! Reads the configuration of an embedded node with the table of settings that the program `concord` uses.

use concord_input::variable::PREFIX;
use concord_node::config::{Config, ConfigError, SettingSource};
use concord_node::load::{self, Layers, variable_of};

use super::SetupError;
use super::variables::{self, Variables};

pub(super) fn config(variables: &mut Variables) -> Result<Config, SetupError> {
    let mut layers = Layers::default();
    let keys = load::all()
        .filter(|setting| !setting.is_of_program())
        .map(|setting| setting.key);
    for name in keys.chain(["root_token"]).map(variable_of) {
        if let Some(value) = variables.written(name.trim_start_matches(PREFIX)) {
            layers.set_variable(&name, &value).map_err(by_variables)?;
        }
    }
    for (name, value) in variables.of_s3() {
        layers.set_variable(name, value).map_err(by_variables)?;
    }
    // A misspelled variable would otherwise be reported as a missing one.
    variables.check_all_read("DATA_DIR")?;
    let values = layers.build().map_err(|error| {
        // The errors of `unreadable_files` also name the setting.
        let is_of_file = matches!(error, ConfigError::Unreadable { .. });
        let named = is_of_file.then(|| layers.unreadable_files().into_iter().next());
        by_variables(named.flatten().unwrap_or(error))
    })?;
    // Unlike the program in its dev profile, an application never falls back to the public development secret.
    let peers = values.node.peers.as_ref();
    if peers.is_some_and(|peers| peers.secret.is_none() && peers.secret_required && peers.gossip.is_none()) {
        let reason = "needs CONCORD_PEERS_SECRET or CONCORD_PEERS_SECRET_FILE";
        return Err(variables::invalid("PEERS_LISTEN", reason));
    }
    values.node.validate().map_err(by_variables)?;
    for warning in layers.warnings(&values) {
        tracing::warn!("{warning}");
    }
    Ok(values.node)
}

/// Returns the error with the variable in place of each setting, because the user knows only the variables.
fn by_variables(error: ConfigError) -> SetupError {
    let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}"));
    let text = format!(
        "{}{}",
        error.placed(|_| SettingSource::Code),
        cause.unwrap_or_default()
    );
    SetupError::Variable(load::all().fold(text, |text, setting| {
        text.replace(&format!("`{}`", setting.key), &variable_of(setting.key))
    }))
}
