//! The tree against the standard map, with the node sizes of production.

mod model;
