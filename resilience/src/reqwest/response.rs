//! [`until_body_ends`]: keeps a call in its pipeline while its response body is read.
//!
//! # Design
//!
//! `Request::timeout_mut` would also limit the time to read the body. It is not used because it
//! replaces the client's own timeout, even a shorter one, and would race with the pipeline's timer.

use ::reqwest::{Body, Response, ResponseBuilderExt};

use crate::http::response_body::ResponseBody;
use crate::pipeline::OpenCall;

/// Returns `response` with a body that ends `call`, and is subject to its timeouts.
pub(super) fn until_body_ends(response: Response, call: OpenCall) -> Response {
    // The conversion to `http::Response` drops the URL. Only a builder can create the private
    // extension from which the reverse conversion reads it.
    let mut builder = ::http::Response::builder().url(response.url().clone());
    let url_extension = builder.extensions_mut().map(std::mem::take);

    let mut response = ::http::Response::from(response)
        .map(|body| Body::wrap(ResponseBody::new(body, Some(call))));
    response
        .extensions_mut()
        .extend(url_extension.unwrap_or_default());
    response.into()
}
