//! Resizes the photos of an album, then sends one mail: `cargo run --example fan_out -- postgres://localhost/shop`.

use vtq::batch::{Batch, FollowUp};
use vtq::{Context, Failure, Job, Vtq, Worker};

#[derive(serde::Serialize, serde::Deserialize)]
struct Resize {
    photo: u64,
}

impl Job for Resize {
    const QUEUE: &'static str = "photos";
    const KIND: Option<&'static str> = Some("resize");
    type State = ();

    async fn run(self, (): &(), _: Context) -> Result<(), Failure> {
        Ok(())
    }
}

#[derive(serde::Serialize, serde::Deserialize)]
struct AlbumReady {
    album: u64,
}

impl Job for AlbumReady {
    const QUEUE: &'static str = "mails";
    const KIND: Option<&'static str> = Some("album_ready");
    type State = ();

    async fn run(self, (): &(), context: Context) -> Result<(), Failure> {
        let photos = context.batch_summary().map_or(0, |summary| summary.succeeded);
        eprintln!("album {} is ready with {photos} photos", self.album);
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).ok_or("pass the database URL as the first argument")?;
    Ok(fan_out(&Vtq::connect(&url).await?).await?)
}

pub(crate) async fn fan_out(vtq: &Vtq) -> vtq::Result<()> {
    vtq.migrate().await?;
    vtq.create::<Resize>().await?;
    vtq.create::<AlbumReady>().await?;

    let photos: Vec<Resize> = (1..=100).map(|photo| Resize { photo }).collect();
    let batch = Batch::new().name("album 7").on_success(FollowUp::job(&AlbumReady { album: 7 })?);
    vtq.fan_out(&photos, &batch).await?;

    let worker = Worker::builder(vtq).job::<Resize>(()).job::<AlbumReady>(()).once().build()?;
    worker.run(std::future::pending()).await?;
    Ok(())
}
