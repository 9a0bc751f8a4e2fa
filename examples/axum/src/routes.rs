//! The HTTP API.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use serde::{Deserialize, Serialize};
use vtq::steps::SignalOutcome;

use crate::Shop;
use crate::fulfil::{Discount, Fulfil, REVIEW, Review};

pub fn router(shop: Shop) -> Router {
    Router::new()
        .route("/orders", post(place))
        .route("/orders/{id}", get(show))
        .route("/orders/{id}/review", post(review))
        .with_state(shop)
}

#[derive(Deserialize)]
struct NewOrder {
    cents: u32,
    discount: Option<Discount>,
}

#[derive(Serialize)]
struct Order {
    id: i64,
    state: String,
    /// The sum of its charges and refunds.
    balance: i64,
}

async fn place(State(shop): State<Shop>, Json(new): Json<NewOrder>) -> Result<Response, Error> {
    if let Some(Discount::Percent { percent }) = new.discount
        && !(0.0..=100.0).contains(&percent)
    {
        let problem = format!("percent is {percent}, but must be from 0 to 100");
        return Ok((StatusCode::UNPROCESSABLE_ENTITY, problem).into_response());
    }
    let mut tx = shop.pool.begin().await?;
    let (id, state) =
        sqlx::query_as("INSERT INTO purchase DEFAULT VALUES RETURNING id, state").fetch_one(&mut *tx).await?;
    let job = Fulfil { order: id, cents: new.cents, discount: new.discount };
    let job_id = shop.vtq.on_sqlx(&mut tx).enqueue(&job).await?;
    sqlx::query("UPDATE purchase SET job_id = $2 WHERE id = $1")
        .bind(id)
        .bind(job_id)
        .execute(&mut *tx)
        .await?;
    tx.commit().await?;
    Ok((StatusCode::CREATED, Json(Order { id, state, balance: 0 })).into_response())
}

async fn show(State(shop): State<Shop>, Path(id): Path<i64>) -> Result<Json<Order>, Error> {
    let statement =
        "SELECT state, (SELECT coalesce(sum(cents), 0)::bigint FROM ledger WHERE purchase_id = id)
        FROM purchase WHERE id = $1";
    let (state, balance) = sqlx::query_as(statement).bind(id).fetch_one(&shop.pool).await?;
    Ok(Json(Order { id, state, balance }))
}

async fn review(
    State(shop): State<Shop>,
    Path(id): Path<i64>,
    Json(review): Json<Review>,
) -> Result<StatusCode, Error> {
    let mut tx = shop.pool.begin().await?;
    let job_id =
        sqlx::query_scalar("SELECT job_id FROM purchase WHERE id = $1").bind(id).fetch_one(&mut *tx).await?;
    let outcome = shop.vtq.on_sqlx(&mut tx).signal::<Fulfil>(job_id, REVIEW, &review).await?;
    tx.commit().await?;
    Ok(if outcome == SignalOutcome::Stored { StatusCode::ACCEPTED } else { StatusCode::CONFLICT })
}

struct Error(anyhow::Error);

impl<E: Into<anyhow::Error>> From<E> for Error {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        if let Some(sqlx::Error::RowNotFound) = self.0.downcast_ref() {
            return StatusCode::NOT_FOUND.into_response();
        }
        tracing::error!("request failed: {:#}", self.0);
        StatusCode::INTERNAL_SERVER_ERROR.into_response()
    }
}
