//! The job that takes an order from its payment to its shipment.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use sqlx::{PgConnection, PgPool};
use vtq::{Context, Failure, Job, JobKeys, SendOptions};

/// The name of the signal that carries a [`Review`].
pub const REVIEW: &str = "review";
const REVIEW_TIMEOUT: Duration = Duration::from_secs(3 * 86_400);

#[derive(Serialize, Deserialize)]
pub struct Fulfil {
    pub order: i64,
    pub cents: u32,
    pub discount: Option<Discount>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Discount {
    Percent { percent: f64 },
    Voucher { cents: u32 },
}

#[derive(Serialize, Deserialize)]
pub struct Review {
    approved: bool,
}

impl Job for Fulfil {
    const QUEUE: &'static str = "orders";
    const KIND: Option<&'static str> = Some("fulfil");
    type State = PgPool;

    fn send_defaults() -> SendOptions {
        SendOptions::new().max_attempts(10).timeout(Duration::from_secs(60))
    }

    fn job_keys(&self) -> JobKeys {
        JobKeys::new().unique(format!("fulfil/{}", self.order))
    }

    async fn run(self, pool: &PgPool, context: Context) -> Result<(), Failure> {
        // A refund uses the saved amount, even if a deployment has changed the prices in the meantime.
        let charged = context
            .step_in_sqlx("charge", pool, async |tx| {
                let cents = self.price();
                self.book(tx, cents).await?;
                self.set_state(tx, "paid").await?;
                Ok(cents)
            })
            .await?;

        let is_approved = match context.wait::<Review>(REVIEW, REVIEW_TIMEOUT).await {
            Ok(review) => review.approved,
            Err(failure) if failure.error_class() == Some(vtq::steps::TIMED_OUT) => false,
            Err(failure) => return Err(failure),
        };

        let mut tx = pool.begin().await?;
        if !is_approved {
            self.book(&mut tx, -charged).await?;
        }
        self.set_state(&mut tx, if is_approved { "shipped" } else { "refunded" }).await?;
        Ok(context.done_in_sqlx(tx).await?)
    }
}

impl Fulfil {
    fn price(&self) -> i64 {
        match self.discount {
            None => self.cents.into(),
            Some(Discount::Voucher { cents }) => self.cents.saturating_sub(cents).into(),
            Some(Discount::Percent { percent }) => {
                (f64::from(self.cents) * (1.0 - percent / 100.0)).round() as i64
            }
        }
    }

    async fn book(&self, tx: &mut PgConnection, cents: i64) -> sqlx::Result<()> {
        sqlx::query("INSERT INTO ledger VALUES ($1, $2)").bind(self.order).bind(cents).execute(tx).await?;
        Ok(())
    }

    async fn set_state(&self, tx: &mut PgConnection, state: &str) -> sqlx::Result<()> {
        sqlx::query("UPDATE purchase SET state = $2 WHERE id = $1")
            .bind(self.order)
            .bind(state)
            .execute(tx)
            .await?;
        Ok(())
    }
}
