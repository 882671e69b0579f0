//! The standard variables of OpenTelemetry. A setting that differs from its default takes precedence over them.

use concord_core::ids::NodeId;
use concord_input::value::{Origin, clean};
use percent_encoding::percent_decode_str;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};

use super::config::{OTLP_ENDPOINT, SERVICE};
use super::export::ExportError;

const PATH: &str = "/v1/traces";
const SERVICE_NAME: &str = "service.name";

/// Returns the value of a variable.
pub(super) struct Variables<F>(pub(super) F);

impl<F: Fn(&str) -> Option<String>> Variables<F> {
    /// An empty variable counts as not set.
    fn get(&self, name: &str) -> Option<String> {
        let text = clean(&self.0(name)?, Origin::Variable).to_owned();
        (!text.is_empty()).then_some(text)
    }

    /// Returns the address to which spans are sent.
    pub(super) fn url(&self, endpoint: &str) -> String {
        let with_path = |base: &str| format!("{}{PATH}", base.trim_end_matches('/').trim_end_matches(PATH));
        if endpoint != OTLP_ENDPOINT {
            return with_path(endpoint);
        }
        if let Some(url) = self.get("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT") {
            return url;
        }
        // Other programs send gRPC to that address, which this exporter does not speak.
        let is_grpc = self.get("OTEL_EXPORTER_OTLP_PROTOCOL").as_deref() == Some("grpc");
        match self.get("OTEL_EXPORTER_OTLP_ENDPOINT") {
            Some(base) if !is_grpc && !base.trim_end_matches('/').ends_with(":4317") => with_path(&base),
            Some(_) | None => with_path(endpoint),
        }
    }

    /// Returns the headers for the collector, such as its API key. The error omits the values, because they may be secret.
    pub(super) fn headers(&self) -> Result<HeaderMap, ExportError> {
        let mut headers = HeaderMap::new();
        for variable in ["OTEL_EXPORTER_OTLP_HEADERS", "OTEL_EXPORTER_OTLP_TRACES_HEADERS"] {
            for (name, value) in pairs(&self.get(variable).unwrap_or_default()) {
                let (Ok(name), Ok(mut value)) = (name.parse::<HeaderName>(), HeaderValue::from_bytes(&value))
                else {
                    return Err(ExportError(format!("{variable} must be name=value,name=value")));
                };
                value.set_sensitive(true);
                headers.insert(name, value);
            }
        }
        Ok(headers)
    }

    /// Returns the attributes that describe this node.
    pub(super) fn resource(&self, service: &str, node_id: NodeId) -> Vec<(String, String)> {
        let mut attributes = vec![
            (SERVICE_NAME.to_owned(), SERVICE.to_owned()),
            ("service.version".to_owned(), env!("CARGO_PKG_VERSION").to_owned()),
            ("service.instance.id".to_owned(), node_id.to_string()),
        ];
        let mut set = |name: &str, value: String| match attributes.iter_mut().find(|(known, _)| known == name)
        {
            Some((_, known)) => *known = value,
            None => attributes.push((name.to_owned(), value)),
        };
        for (name, value) in pairs(&self.get("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default()) {
            set(name, String::from_utf8_lossy(&value).into_owned());
        }
        if service != SERVICE {
            set(SERVICE_NAME, service.to_owned());
        } else if let Some(service) = self.get("OTEL_SERVICE_NAME") {
            set(SERVICE_NAME, service);
        }
        attributes
    }
}

/// Parses `name=value,name=value`, with percent-encoding in the values.
fn pairs(text: &str) -> impl Iterator<Item = (&str, Vec<u8>)> {
    let pairs = text.split(',').map(str::trim).filter(|pair| !pair.is_empty());
    pairs.map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        (name.trim(), percent_decode_str(value.trim()).collect())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given<'a>(all: &'a [(&str, &str)]) -> Variables<impl Fn(&str) -> Option<String> + 'a> {
        Variables(|name: &str| Some(all.iter().find(|(known, _)| *known == name)?.1.to_owned()))
    }

    fn headers(text: &str) -> Result<HeaderMap, ExportError> {
        given(&[("OTEL_EXPORTER_OTLP_HEADERS", text)]).headers()
    }

    #[test]
    fn the_address_has_its_path_once_and_a_setting_takes_precedence() {
        let base = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://base:1/");
        let exact = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://exact:1/spans");
        let grpc = (base.0, "http://base:4317");
        for (endpoint, variables, url) in [
            (
                "http://own:1/v1/traces/",
                &[base, exact][..],
                "http://own:1/v1/traces",
            ),
            (OTLP_ENDPOINT, &[base], "http://base:1/v1/traces"),
            (OTLP_ENDPOINT, &[base, exact], exact.1),
            (OTLP_ENDPOINT, &[grpc], "http://127.0.0.1:4318/v1/traces"),
        ] {
            assert_eq!(given(variables).url(endpoint), url);
        }
    }

    #[test]
    fn variables_name_and_describe_the_service() {
        let attributes = ("OTEL_RESOURCE_ATTRIBUTES", "service.name=a, team=b%2Cc");
        let name = ("OTEL_SERVICE_NAME", "shop");
        for (setting, variables, expected) in [
            (SERVICE, &[attributes][..], "a"),
            (SERVICE, &[attributes, name], "shop"),
            ("own", &[attributes, name], "own"),
        ] {
            let resource = given(variables).resource(setting, NodeId::new(1));
            assert_eq!(resource[0], (SERVICE_NAME.to_owned(), expected.to_owned()));
            assert_eq!(resource[3..], [("team".to_owned(), "b,c".to_owned())]);
        }
    }

    #[test]
    fn values_of_headers_are_percent_decoded() {
        let read = headers("\"Authorization=Basic%20a+b%3D,x-list=1%2C2,x-part=5%\"\r").unwrap();
        assert_eq!(read["authorization"], "Basic a+b=");
        assert_eq!(read["x-list"], "1,2");
        assert_eq!(read["x-part"], "5%");
        assert!(headers("a=b%0D%0Ac").is_err());
    }

    #[test]
    fn headers_are_read_as_pairs_and_kept_out_of_debug_texts() {
        let read = headers(" x-api-key=secret=1 , x-team=a,").unwrap();
        assert_eq!(read.get("x-api-key").unwrap(), "secret=1");
        assert_eq!(read.len(), 2);
        assert!(!format!("{read:?}").contains("secret"));
        assert!(headers("").unwrap().is_empty());
        assert!(headers("a b=c").is_err());
    }
}
