//! Tables, mirrors, campaigns and the example application.
