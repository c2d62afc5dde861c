//! HTTP bodies and responses: decoding, content negotiation, compression, WebSockets. Independent of what is served.

pub mod body;
pub mod compression;
pub mod document;
pub mod linger;
pub mod metered;
pub mod negotiate;
pub mod query;
pub mod reply;
pub mod socket;
pub mod unread_body;
pub mod websocket;
