//! Descriptions and tags.

use dml_net_protocol::{
    compile_once,
    routes::{escape, query},
    view::{Annotated, AnnotationChange, Annotations, Collection, Page},
};
use hyper::Method;
use serde::de::DeserializeOwned;

use crate::{Client, ClientError};

fn path(collection: Collection, id: &str) -> String {
    format!("/v1/annotations/{collection}/{}", escape(id))
}

#[compile_once]
impl Client {
    /// Returns the description and tags of the resource with this ID or name.
    pub async fn annotations(&self, collection: Collection, id: &str) -> Result<Annotations, ClientError> {
        self.get(&path(collection, id)).await
    }

    /// Changes a resource's description and tags. Whatever `change` does not mention stays as it is.
    pub async fn annotate(
        &self,
        collection: Collection,
        id: &str,
        change: &AnnotationChange,
    ) -> Result<(), ClientError> {
        self.send_json(Method::PATCH, &path(collection, id), change).await.map(drop)
    }

    /// Returns a page of any collection, with the annotations of each item. `parameters` are those of its list route,
    /// such as `limit` and `cursor`. A registered model has its description and tags in its own view.
    pub async fn annotated_page<T: DeserializeOwned>(
        &self,
        collection: Collection,
        parameters: &[(&str, &str)],
    ) -> Result<Page<Annotated<T>>, ClientError> {
        let query = query(parameters.iter().copied());
        self.get(&format!("/v1/{collection}{query}")).await
    }
}
