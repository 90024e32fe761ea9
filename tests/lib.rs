//! Cross-crate tests, with one test binary per area. This library only runs the HTTP service
//! example of the greenroom guide as a doctest.

/// Compiles and runs the guide's HTTP service.
#[cfg(doctest)]
#[doc = include_str!("../docs/actors/http_service.md")]
struct HttpService;
