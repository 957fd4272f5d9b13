//! Products: a table in the console's own database, created on request.

use axum::Json;
use axum::extract::Path;
use axum::http::StatusCode;
use maud::{Html, html};
use mysql_async::Conn;
use mysql_async::prelude::Queryable;
use quartet_serve::body::{self, Body};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{close, connect, failure, member_name};
use crate::api::{Failure, TIMEOUT, detail};
use crate::fleet::{Galera, Resource};
use crate::live::View;
use crate::page::{self, TableRow, table};

const TABLE: &str = "CREATE TABLE IF NOT EXISTS products (\
    id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, name VARCHAR(200) NOT NULL, price DECIMAL(12,2) NOT NULL, \
    stock INT UNSIGNED NOT NULL, version INT UNSIGNED NOT NULL DEFAULT 1) CHARACTER SET utf8mb4";
/// Each request can reach another member, which may not have applied the previous change yet.
const AWAIT_COMMITTED: &str = "SET SESSION wsrep_sync_wait = 7";
/// MariaDB's errors for a missing table and a missing database.
const NO_TABLE: [u16; 2] = [1146, 1046];
/// Rows of a page.
const ROWS: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Product {
    id: u64,
    name: String,
    price: String,
    stock: u32,
    /// Increases with each change.
    version: u32,
}

#[derive(Debug, Serialize)]
pub(super) struct SeenProducts {
    /// Member that answered this request.
    current_node: String,
    /// None if there is no table yet.
    products: Option<Vec<Product>>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Given {
    name: String,
    price: String,
    stock: u32,
    /// Version of the edited product. Only for changes.
    version: Option<u32>,
}

impl Given {
    fn check(mut self) -> Result<Self, Failure> {
        self.name = self.name.trim().to_owned();
        if self.name.is_empty() || self.name.chars().count() > 200 {
            return Err(Failure::Invalid("name: must have 1 to 200 characters".into()));
        }
        // Accepts a decimal comma.
        self.price = self.price.trim().replace(',', ".");
        let (whole, part) = self.price.split_once('.').unwrap_or((&self.price, "0"));
        let digits = |text: &str, most: usize| {
            (1..=most).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit())
        };
        if !digits(whole, 10) || !digits(part, 2) {
            return Err(Failure::Invalid(
                "price: must be a number such as 12.50, with at most two decimals".into(),
            ));
        }
        Ok(self)
    }
}

/// The newest products whose names contain `wanted`.
pub(super) async fn list(galera: &Galera, wanted: &str) -> Result<SeenProducts, Failure> {
    let mut conn = connect(galera).await?;
    let reading = async move {
        conn.query_drop(AWAIT_COMMITTED).await.map_err(failure)?;
        select(conn, wanted).await
    };
    match tokio::time::timeout(TIMEOUT, reading).await {
        Ok(products) => products,
        // A long ALTER TABLE holds up such reads.
        Err(_) => select(connect(galera).await?, wanted).await,
    }
}

async fn select(mut conn: Conn, wanted: &str) -> Result<SeenProducts, Failure> {
    let current_node = member_name(&mut conn).await?;
    let read = format!(
        "SELECT id, name, CAST(price AS CHAR), stock, version FROM products WHERE INSTR(name, ?) > 0 \
         ORDER BY id DESC LIMIT {ROWS}"
    );
    let product = |(id, name, price, stock, version)| Product { id, name, price, stock, version };
    let products = conn.exec_map(read, (wanted,), product).await;
    close(conn);

    let products = match products {
        Ok(products) => Some(products),
        Err(mysql_async::Error::Server(error)) if NO_TABLE.contains(&error.code) => None,
        Err(error) => return Err(failure(error)),
    };
    Ok(SeenProducts { current_node, products })
}

async fn connect_for_change(resource: Resource) -> Result<Conn, Failure> {
    let mut conn = connect(detail!(resource, GaleraCluster)).await?;
    conn.query_drop(AWAIT_COMMITTED).await.map_err(failure)?;
    Ok(conn)
}

pub(super) async fn make_table(resource: Resource) -> Result<StatusCode, Failure> {
    let mut conn = connect_for_change(resource).await?;
    conn.query_drop(TABLE).await.map_err(failure)?;
    Ok(StatusCode::CREATED)
}

pub(super) async fn create(resource: Resource, body: Body) -> Result<(StatusCode, Json<Value>), Failure> {
    let Given { name, price, stock, .. } = body::read::<Given>(body)?.check()?;
    let mut conn = connect_for_change(resource).await?;
    let insert = "INSERT INTO products (name, price, stock) VALUES (?, ?, ?)";
    conn.exec_drop(insert, (name, price, stock)).await.map_err(failure)?;
    Ok((StatusCode::CREATED, Json(json!({"id": conn.last_insert_id()}))))
}

type One = Path<(String, String, u64)>;

/// Fails if the product has changed since it was shown.
pub(super) async fn change(
    resource: Resource,
    Path((_, _, id)): One,
    body: Body,
) -> Result<StatusCode, Failure> {
    let Given { name, price, stock, version } = body::read::<Given>(body)?.check()?;
    let version = version.ok_or_else(|| {
        Failure::Invalid("version: is missing; it is that of the product as it was seen".into())
    })?;
    let mut conn = connect_for_change(resource).await?;
    let update = "UPDATE products SET name = ?, price = ?, stock = ?, version = version + 1 WHERE id = ? AND version = ?";
    conn.exec_drop(update, (name, price, stock, id, version)).await.map_err(failure)?;
    if conn.affected_rows() == 0 {
        let why =
            "This product was changed or deleted by somebody else. Check the current values and try again.";
        return Err(Failure::Conflict(why.into()));
    }
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn delete(resource: Resource, Path((_, _, id)): One) -> Result<StatusCode, Failure> {
    let mut conn = connect_for_change(resource).await?;
    conn.exec_drop("DELETE FROM products WHERE id = ?", (id,)).await.map_err(failure)?;
    Ok(StatusCode::NO_CONTENT)
}

/// One form for new products and for changes.
pub(super) fn form(resource: &Resource) -> Html {
    html! {
        form.product #product data-api={ "/api" (resource.path()) "/products" } {
            input type="hidden" name="id";
            input type="hidden" name="version" data-number;
            label { "Name" input name="name" required maxlength="200" autocomplete="off"; }
            label { "Price" input name="price" required inputmode="decimal" pattern="[0-9]{1,10}([.,][0-9]{1,2})?" title="Such as 12.50"; }
            label { "Stock" input name="stock" required inputmode="numeric" pattern="[0-9]{1,9}" data-number title="A whole number"; }
            button data-new="Add product" data-edit="Save changes" { "Add product" }
            button.plain type="reset" hidden { "Cancel" }
            output {}
        }
    }
}

pub(super) async fn section(view: View) -> Result<Html, Failure> {
    let wanted = view.search.q.trim();
    let seen = list(detail!(view.resource, GaleraCluster), wanted).await?;
    Ok(shown(&seen, &view.resource.path(), wanted, view.api.write))
}

fn shown(seen: &SeenProducts, path: &str, wanted: &str, write: bool) -> Html {
    let Some(products) = &seen.products else {
        return html! {
            section #no-products {
                h2 { "Products " (badge(seen)) }
                p { "There is no table of products yet. It will be created in the console's own database." }
                @if write { button data-method="POST" data-call={ "/api" (path) "/products/table" } { "Create the table" } }
            }
        };
    };
    let row = |product: &Product| {
        let cells = html! {
            td { b { (product.name) } }
            td.number { (product.price) }
            td.number { (product.stock) }
            @if write {
                td {
                    button.plain data-fill="product" data-id=(product.id) data-version=(product.version) data-name=(product.name)
                        data-price=(product.price) data-stock=(product.stock) { "Edit" }
                    " "
                    button.plain data-method="DELETE" data-call={ "/api" (path) "/products/" (product.id) }
                        data-confirm={ "Delete " (product.name) "?" } { "Delete" }
                }
            }
        };
        TableRow::new(product.id, cells)
    };
    let rows: Vec<_> = products.iter().map(row).collect();
    let heads = ["Name", "Price", "Stock", ""];
    let heads = if write { &heads[..] } else { &heads[..3] };
    html! {
        section #products {
            h2 { "Products " (badge(seen)) }
            (table(heads, &rows, &page::nothing("products", wanted)))
            @if products.len() == ROWS { p.quiet { "The newest " (page::number(ROWS as u64)) " are shown." } }
        }
    }
}

fn badge(seen: &SeenProducts) -> Html {
    html! { span.tag #current-node title="The member that answered this request" { "Current Node: " (seen.current_node) } }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn price(text: &str) -> Option<String> {
        let given = Given { name: " a ".into(), price: text.into(), stock: 1, version: None };
        given.check().ok().map(|given| given.price)
    }

    #[test]
    fn prices_can_have_a_decimal_comma() {
        for (typed, expected) in [("12,5", "12.5"), (" 3 ", "3"), ("0.99", "0.99")] {
            assert_eq!(price(typed).as_deref(), Some(expected));
        }
        for wrong in ["", "-1", "1.234", "1e5", "1.2.3", "12345678901", "."] {
            assert_eq!(price(wrong), None, "{wrong}");
        }
    }
}
