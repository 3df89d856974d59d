//! axum's `get`, `post` and so on, for handlers whose type is erased first.
//!
//! axum compiles several layers of services for each type of handler. With these functions, it does so once per router state.

use std::{pin::Pin, sync::Arc};

use axum::{
    extract::Request,
    handler::Handler,
    response::Response,
    routing::{self, MethodRouter},
};

/// The future of a handler that is a function.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Response> + Send>>;

#[derive(Clone)]
struct ErasedHandler<S>(Arc<dyn Fn(Request, S) -> ResponseFuture + Send + Sync>);

impl<S: Clone + 'static> Handler<(), S> for ErasedHandler<S> {
    type Future = ResponseFuture;

    fn call(self, request: Request, state: S) -> ResponseFuture {
        (self.0)(request, state)
    }
}

macro_rules! methods {
    ($($method:ident)*) => {$(
        /// Routes requests with this HTTP method to `handler`. [`MethodRouter::merge`] adds other methods.
        pub fn $method<T, S: Clone + Send + Sync + 'static>(
            handler: impl Handler<T, S, Future = ResponseFuture>,
        ) -> MethodRouter<S> {
            routing::$method(ErasedHandler(Arc::new(move |request, state| handler.clone().call(request, state))))
        }
    )*};
}

methods!(get post put patch delete);
