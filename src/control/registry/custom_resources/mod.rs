//! Custom resources: writes of their definitions, the kinds that these define, conversion between versions.

pub mod conversion;
pub mod crd;
pub mod crd_cel;
pub mod kinds;
