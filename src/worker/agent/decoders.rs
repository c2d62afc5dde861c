//! The decoders of this crate for bytes from outside, for fuzzing without a server.

/// The decoders of this crate for bytes from outside. Each function is implemented beside the code that it calls.
#[derive(Debug, Clone, Copy)]
pub struct Decoders;
