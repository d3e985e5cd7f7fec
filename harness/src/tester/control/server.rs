//! The HTTP server that injects requested faults.

use std::convert::Infallible;
use std::fs::File;
use std::io::Read as _;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use checker::history::FaultAction;
use checker::history::action_traits::{Role, Use};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use percent_encoding::percent_decode_str;
use runner::cluster::Cluster;
use runner::nemesis::{FaultReceipt, Nemesis};
use runner::tap::drive::TestCluster;
use scenarios::plan::Action;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::RwLock;
use tokio::task::JoinSet;

/// The HTTP status that is returned if a valid action had no effect.
pub(super) const NO_EFFECT: StatusCode = StatusCode::CONFLICT;

const CONNECTIONS_MAX: usize = 64;
const REQUEST_BYTES_MAX: usize = 1 << 14;

/// How long a client may take to send its request.
const READ_LIMIT: Duration = Duration::from_secs(30);

/// An HTTP status, and the reason for it.
type Rejection = (StatusCode, String);

/// The HTTP server through which the user's test command requests faults. It serves until it is stopped or dropped.
pub(crate) struct ControlServer {
    url: String,
    state: Arc<ControlState>,
    listener: JoinSet<()>,
}

struct ControlState {
    secret: String,
    cluster: Cluster,
    nemesis: Nemesis,
    seed: u64,
    /// The step number under which the first requested fault is recorded.
    first_step: usize,
    requests: AtomicUsize,
    /// Whether requests are accepted. Each running action holds a read lock.
    is_open: RwLock<bool>,
}

impl ControlServer {
    /// Starts the server. Requested faults are recorded as steps from `first_step` on, and `seed` resolves their random
    /// values.
    pub(crate) async fn start(
        cluster: &TestCluster,
        first_step: usize,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let mut random = [0; 16];
        File::open("/dev/urandom")?.read_exact(&mut random)?;
        let secret = format!("{:032x}", u128::from_le_bytes(random));
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("http://{}/{secret}", socket.local_addr()?);
        let state = Arc::new(ControlState {
            secret,
            cluster: cluster.admin.cluster().clone(),
            nemesis: cluster.nemesis.clone(),
            seed,
            first_step,
            requests: AtomicUsize::new(0),
            is_open: RwLock::new(true),
        });
        let mut listener = JoinSet::new();
        listener.spawn(accept(socket, state.clone()));
        Ok(Self {
            url,
            state,
            listener,
        })
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Waits for the running actions, and returns the number of valid requests.
    pub(crate) async fn stop(mut self) -> usize {
        self.listener.shutdown().await;
        *self.state.is_open.write().await = false;
        self.state.requests.load(Ordering::Relaxed)
    }
}

async fn accept(socket: TcpListener, state: Arc<ControlState>) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = socket.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => drop(connections.spawn(serve(stream, state.clone()))),
                // Out of file descriptors, or the connection has already closed.
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn serve(stream: TcpStream, state: Arc<ControlState>) {
    let service = service_fn(|request| {
        let state = state.clone();
        async move { Ok::<_, Infallible>(respond(handle(state, request).await)) }
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .timer(TokioTimer::new())
        .header_read_timeout(READ_LIMIT)
        .max_buf_size(REQUEST_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    // A client that disconnects does not affect the test.
    let _ = connection.await;
}

fn respond(result: Result<FaultReceipt, Rejection>) -> Response<Full<Bytes>> {
    let (status, body) = match result {
        Ok(receipt) => (StatusCode::OK, serde_json::json!(receipt)),
        Err((status, error)) => (status, serde_json::json!({ "error": error })),
    };
    let mut response = Response::new(Full::from(format!("{body}\n")));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

async fn handle(
    state: Arc<ControlState>,
    request: Request<Incoming>,
) -> Result<FaultReceipt, Rejection> {
    let invalid = |why: String| (StatusCode::BAD_REQUEST, why);
    let (head, body) = request.into_parts();
    let mut path = head
        .uri
        .path()
        .split('/')
        .filter(|segment| !segment.is_empty());
    if !is_same_secret(path.next().unwrap_or_default(), &state.secret) {
        let why = format!(
            "wrong secret: use the URL in {} of this run",
            super::VARIABLE
        );
        return Err((StatusCode::FORBIDDEN, why));
    }
    if head.method != Method::POST {
        return Err((
            StatusCode::METHOD_NOT_ALLOWED,
            "request faults with POST".into(),
        ));
    }
    let (Some(name), target, None) = (path.next(), path.next(), path.next()) else {
        return Err(invalid(
            "expected /ACTION or /ACTION/TARGET after the secret".into(),
        ));
    };
    let body =
        tokio::time::timeout(READ_LIMIT, Limited::new(body, REQUEST_BYTES_MAX).collect()).await;
    let Ok(Ok(body)) = body else {
        return Err(invalid("the body is too large or incomplete".into()));
    };
    let form = String::from_utf8_lossy(&body.to_bytes()).into_owned();
    let mut fields =
        parse_form(&format!("{}&{form}", head.uri.query().unwrap_or_default())).map_err(invalid)?;
    fields.extend(target.map(|target| ("target".to_owned(), decode(target))));

    let members = state.cluster.roster().member_count().await as u32;
    let seed = state
        .seed
        .wrapping_add(state.requests.load(Ordering::Relaxed) as u64);
    let name = decode(name).replace('-', "_");
    if FaultAction::from_name(&name).is_some_and(|action| {
        let traits = action.traits();
        traits.role != Role::Record && !traits.is_usable(Use::OnRequest)
    }) {
        return Err(invalid(format!("{name} works only in a scenario file")));
    }
    let action = scenarios::parse_action(&name, &fields, members, seed).map_err(invalid)?;
    // A task of its own completes the action even if the client disconnects.
    let injected = tokio::spawn(async move { state.inject(&action).await }).await;
    injected.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?
}

impl ControlState {
    async fn inject(&self, action: &Action) -> Result<FaultReceipt, Rejection> {
        let is_open = self.is_open.read().await;
        if !*is_open {
            return Err((NO_EFFECT, "the test has ended".into()));
        }
        let step = self.first_step + self.requests.fetch_add(1, Ordering::Relaxed);
        let injected = self.nemesis.inject(step, action).await;
        injected.map_err(|error| {
            (
                NO_EFFECT,
                format!("{} had no effect: {error:#}", action.name()),
            )
        })
    }
}

/// Compares two secrets in constant time, so that timing does not reveal where they differ.
fn is_same_secret(given: &str, secret: &str) -> bool {
    let pairs = given.bytes().zip(secret.bytes());
    given.len() == secret.len()
        && pairs.fold(0, |differs, (left, right)| differs | (left ^ right)) == 0
}

fn parse_form(form: &str) -> Result<Vec<(String, String)>, String> {
    let parse = |field: &str| match field.split_once('=') {
        Some((name, value)) => Ok((decode(name), decode(value))),
        None => Err(format!("{field:?} is not of the form NAME=VALUE")),
    };
    form.split('&')
        .filter(|field| !field.is_empty())
        .map(parse)
        .collect()
}

fn decode(text: &str) -> String {
    percent_decode_str(&text.replace('+', " "))
        .decode_utf8_lossy()
        .into_owned()
}
