//! A proxy that counts pipelined transactions: requests that are still unanswered when a transaction ends.
//!
//! Supavisor returns its session to the pool at that moment, and drops their responses.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

pub(crate) struct PipelineCounter {
    port: u16,
    count: Arc<AtomicUsize>,
}

impl PipelineCounter {
    pub(crate) async fn start(upstream: u16) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let counter = Self { port: listener.local_addr().unwrap().port(), count: Arc::default() };
        let count = counter.count.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(relay(client, upstream, count.clone()));
            }
        });
        counter
    }

    pub(crate) fn url(&self) -> String {
        format!("postgresql://postgres@127.0.0.1:{}/postgres?sslmode=disable", self.port)
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }
}

async fn relay(mut client: TcpStream, upstream: u16, count: Arc<AtomicUsize>) -> io::Result<()> {
    let mut server = TcpStream::connect((Ipv4Addr::LOCALHOST, upstream)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    server.write_all(&message(&mut client, 0).await?).await?;
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.split(), server.split());
    // The startup message, each Query and each Sync get one ReadyForQuery.
    let unanswered = AtomicUsize::new(1);
    let requests = async {
        loop {
            let request = message(&mut from_client, 1).await?;
            unanswered.fetch_add(matches!(request[0], b'Q' | b'S').into(), Ordering::Relaxed);
            to_server.write_all(&request).await?;
        }
    };
    let responses = async {
        loop {
            let response = message(&mut from_server, 1).await?;
            if let [b'Z', .., status] = response[..] {
                let is_pipelined = unanswered.fetch_sub(1, Ordering::Relaxed) > 1 && status == b'I';
                count.fetch_add(is_pipelined.into(), Ordering::Relaxed);
            }
            to_client.write_all(&response).await?;
        }
    };
    tokio::select! {
        ended = requests => ended,
        ended = responses => ended,
    }
}

/// Reads a message whose length follows a tag of this size.
async fn message(stream: &mut (impl AsyncRead + Unpin), tag_size: usize) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; tag_size];
    stream.read_exact(&mut bytes).await?;
    let length = stream.read_u32().await?;
    bytes.extend(length.to_be_bytes());
    stream.take(u64::from(length) - 4).read_to_end(&mut bytes).await?;
    Ok(bytes)
}
