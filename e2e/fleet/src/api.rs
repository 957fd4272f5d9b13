//! Requests to the API server, by path.

use anyhow::{Context, Result, ensure};
use axum::http::Request;
use kube::Client;
use serde_json::{Value, json};

#[derive(Clone)]
pub(crate) struct Api(pub(crate) Client);

impl Api {
    pub(crate) async fn get(&self, path: &str) -> Result<Value> {
        self.0.request(Request::get(path).body(Vec::new())?).await.with_context(|| format!("get {path}"))
    }

    pub(crate) async fn create(&self, path: &str, object: &Value) -> Result<Value> {
        let request = Request::post(path).header("content-type", "application/json");
        self.0
            .request(request.body(object.to_string().into())?)
            .await
            .with_context(|| format!("create in {path}"))
    }

    pub(crate) async fn set_status(&self, path: &str, status: Value) -> Result<Value> {
        let request =
            Request::patch(format!("{path}/status")).header("content-type", "application/merge-patch+json");
        let request = request.body(json!({"status": status}).to_string().into())?;
        self.0.request(request).await.with_context(|| format!("set the status of {path}"))
    }

    pub(crate) async fn has_condition(&self, path: &str, name: &str) -> Result<()> {
        let object = self.get(path).await?;
        let mut all = object["status"]["conditions"].as_array().into_iter().flatten();
        let found = all.find(|it| it["type"] == name).unwrap_or(&Value::Null);
        ensure!(found["status"] == "True", "{path} is not {name}: {found}");
        Ok(())
    }
}

/// The text at a JSON pointer, or an empty one.
pub(crate) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}
