//! The description of the API itself.

use serde_json::Value;

mod openapi;
#[cfg(test)]
mod reference;

use crate::Response;
use crate::call::Call;
use crate::error::Error;
use crate::route::{Access, Route};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/openapi.json", Access::Anyone, "Describe this API in the format of OpenAPI 3.1", openapi)
            .of_every_agent()
            .answers::<Value>(),
    ]
}

async fn openapi(call: Call) -> Result<Response, Error> {
    call.answer(&openapi::document())
}
