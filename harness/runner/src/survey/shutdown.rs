//! Observes a member during a graceful shutdown.

use std::time::Instant;

use anyhow::Context as _;
use client::calls::Call;
use client::rpc::Session;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::exchange::OpenStream;
use super::facts::Observation;
use super::requests::RequestRow;
use super::{BLOCKED_DELAY, NO_RESPONSE, POLL, RESPONSE_LIMIT, SETTLE_LIMIT, Survey};

const ON_OPEN_STREAM: &str = "on a stream that is already open";
const STREAMS: [RequestRow; 2] = [
    RequestRow::read(
        Call::Watch,
        ON_OPEN_STREAM,
        r#"{"createRequest":{"key":"survey/none"}}"#,
    ),
    RequestRow::read(Call::LeaseKeepAlive, ON_OPEN_STREAM, r#"{"ID":109}"#),
];

impl Survey<'_> {
    /// Terminates the member while streams are open. Observes whether it still serves them, and what it leaves behind.
    pub(super) async fn observe_shutdown(
        &self,
        observed: &mut Vec<Observation>,
    ) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        let process = cluster
            .host()
            .process(self.member)
            .await
            .context("a survey needs a local member")?;
        let address = cluster.roster().endpoint(self.member).await?.address;
        let session = self.root().await?.session;
        let mut streams = Vec::new();
        for row in STREAMS {
            let message = row.encode(&[])?.remove(0).unwrap_or_default();
            if let Ok(Some(stream)) =
                timeout(RESPONSE_LIMIT, open(&session, row.call, message.clone())).await
            {
                streams.push((row, message, stream));
            }
        }
        let drain = async {
            wait_until_closed(&address).await;
            for (row, message, mut stream) in streams {
                let error = match timeout(RESPONSE_LIMIT, stream.exchange(Some(message))).await {
                    Ok(Ok(Some(_))) => "none",
                    Ok(_) => "the stream is closed",
                    Err(_) => NO_RESPONSE,
                };
                observed.push(self.outcome(row, "after SIGTERM", error));
            }
        };
        tokio::join!(cluster.terminate(self.member), drain).0?;
        let status = process.exit().await.to_string();
        observed.push(self.observation("after SIGTERM", [("process:exit".into(), status)].into()));
        observed.push(self.observe_files().await?);
        Ok(())
    }
}

async fn open(session: &Session, call: Call, message: Vec<u8>) -> Option<OpenStream> {
    let mut stream = OpenStream::open(session, call, message).await.ok()?;
    stream.exchange(None).await.ok()??;
    Some(stream)
}

/// Waits until the member has closed its listener, and has had time to close its streams.
async fn wait_until_closed(address: &str) {
    let start = Instant::now();
    while start.elapsed() < SETTLE_LIMIT / 3
        && !matches!(timeout(POLL, TcpStream::connect(address)).await, Ok(Err(_)))
    {
        sleep(POLL).await;
    }
    sleep(BLOCKED_DELAY).await;
}
