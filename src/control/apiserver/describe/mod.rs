//! Descriptions of what the API serves: discovery, OpenAPI, the version, and objects as tables or metadata.

pub mod discovery;
pub mod object;
pub mod openapi;
pub mod table;
pub mod version;
