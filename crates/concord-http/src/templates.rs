//! Maps paths to routes. Paths contain keys and names of callers, while there are only a few route templates.
//! Metrics, traces and the check of request bodies therefore use the templates.

use crate::decode::cut;

/// A tree of route templates, such as `/api/v1/kv/{key}`, by the segments of their paths.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    root: Part,
    templates: Vec<String>,
}

#[derive(Debug, Default)]
struct Part {
    literals: Vec<(String, Self)>,
    /// The segments after a placeholder.
    chosen: Option<Box<Self>>,
    /// The number of the template that ends here.
    template: Option<usize>,
}

impl Routes {
    pub(crate) fn new(templates: Vec<String>) -> Self {
        let mut root = Part::default();
        for (number, template) in templates.iter().enumerate() {
            root.add(Some(template), number);
        }
        Self { root, templates }
    }

    /// Returns the number of the template that matches a path, in the order in which the templates were given.
    pub(crate) fn number_of(&self, path: &str) -> Option<usize> {
        self.root.find(Some(path))
    }

    /// Returns the template that matches a path.
    pub(crate) fn template_of(&self, path: &str) -> Option<&str> {
        let number = self.number_of(path)?;
        self.templates.get(number).map(String::as_str)
    }
}

impl Part {
    /// Adds a template, of which `rest` is left. `None`: it ends here.
    fn add(&mut self, rest: Option<&str>, number: usize) {
        let Some(rest) = rest else {
            self.template = Some(number);
            return;
        };
        let (part, rest) = cut(rest, '/');
        if part.starts_with('{') {
            self.chosen.get_or_insert_default().add(rest, number);
            return;
        }
        if !self.literals.iter().any(|(literal, _)| literal == part) {
            self.literals.push((part.to_owned(), Self::default()));
        }
        for (_, behind) in self.literals.iter_mut().filter(|(literal, _)| literal == part) {
            behind.add(rest, number);
        }
    }

    /// Finds the template of a path, of which `rest` is left, by the rule of the router: a literal segment takes
    /// precedence over a placeholder if it leads to a route.
    fn find(&self, rest: Option<&str>) -> Option<usize> {
        let Some(rest) = rest else {
            return self.template;
        };
        let (part, rest) = cut(rest, '/');
        let literal = self.literals.iter().find(|(literal, _)| literal == part);
        let found = literal.and_then(|(_, behind)| behind.find(rest));
        found.or_else(|| {
            let behind = self.chosen.as_ref().filter(|_| !part.is_empty())?;
            behind.find(rest)
        })
    }
}

/// Returns the first segments of a path after `/api/v1/`.
pub(crate) fn segments(path: &str) -> Vec<&str> {
    path.split('/').skip(3).take(4).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_named_by_its_route_and_never_by_what_is_in_it() {
        // The real router would make this the slowest test to build: it contains every handler.
        let known = [
            "/health",
            "/api/v1/kv",
            "/api/v1/kv/{key}",
            "/api/v1/kv/{key}/history",
            "/api/v1/kv/{key}/ttl",
            "/api/v1/kv/bulk",
            "/api/v1/kv/bulk/get",
        ];
        let routes = Routes::new(known.map(str::to_owned).to_vec());
        for (path, route) in [
            ("/health", Some("/health")),
            ("/api/v1/kv", Some("/api/v1/kv")),
            ("/api/v1/kv/secret", Some("/api/v1/kv/{key}")),
            ("/api/v1/kv/secret/history", Some("/api/v1/kv/{key}/history")),
            ("/api/v1/kv/bulk", Some("/api/v1/kv/bulk")),
            ("/api/v1/kv/bulk/get", Some("/api/v1/kv/bulk/get")),
            ("/api/v1/kv/bulk/ttl", Some("/api/v1/kv/{key}/ttl")),
            ("/api/v1/kv/%2F", Some("/api/v1/kv/{key}")),
            ("/api/v1/kv/", None),
            ("/api/v1/kv//ttl", None),
            ("/api/v1/kv/secret/secret/secret", None),
            ("/secret", None),
            ("/", None),
            ("", None),
        ] {
            assert_eq!(routes.template_of(path), route, "{path}");
        }
    }
}
