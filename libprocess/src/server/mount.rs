//! Serves an actix-web application below a process's path.
//!
//! The application is a shared route, so the node's access policy, its guard and the route's limits apply before
//! actix-web sees the request.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use actix_service::boxed::{self, RcService};
use actix_service::{IntoServiceFactory, ServiceFactory};
use actix_web::body::{BodySize, BoxBody, MessageBody, to_bytes};
use actix_web::dev::{AppConfig, ServiceResponse};
use actix_web::web::{self, ServiceConfig};
use actix_web::{App, HttpMessage, HttpResponse};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tokio::sync::OnceCell;

use crate::actor::context::Context;
use crate::actor::process::Process;
use crate::daemon::DaemonContext;
use crate::future::Promise;
use crate::http::{
    Answer, Body, BodyWriter, Request, Response, RouteOptions, StatusCode, header, normalized,
};

/// The characters that are escaped in a path. See the URL Standard, "path percent-encode set".
const PATH: &AsciiSet =
    &CONTROLS.add(b' ').add(b'"').add(b'#').add(b'%').add(b'<').add(b'>').add(b'?').add(b'`');
/// A streaming body is not polled while this many bytes wait for the client.
const MAX_BUFFERED: usize = 1 << 20;
const SLOW_CLIENT_POLL: Duration = Duration::from_millis(10);

type Service = RcService<actix_http::Request, ServiceResponse, actix_web::Error>;

struct Mount {
    prefix: String,
    configure: Box<dyn Fn(&mut ServiceConfig) + Send + Sync>,
}

type Instance = (Weak<Mount>, Rc<OnceCell<Option<Service>>>);

thread_local! {
    /// actix-web services are not `Send`, so each arbiter builds its own on first use.
    static INSTANCES: RefCell<Vec<Instance>> = const { RefCell::new(Vec::new()) };
}

impl<P: Process> Context<P> {
    /// Serves an actix-web scope under `/<process id><path>` on this node's port, until this process exits.
    ///
    /// `configure` is called once on each thread, like the closure of `HttpServer::new`. Request bodies are read
    /// completely first, up to [`RouteOptions::max_body`]. The [`Principal`](crate::http::Principal) of an authenticated
    /// request is in its extensions. WebSocket upgrades are not supported, and a simulation responds with 501.
    ///
    /// ```
    /// # use libprocess::{Context, Process, http::RouteOptions};
    /// use actix_web::web;
    ///
    /// struct Shop;
    ///
    /// impl Process for Shop {
    ///     fn initialize(&mut self, ctx: &mut Context<Self>) {
    ///         // GET /shop/api/items/7
    ///         ctx.mount("/api", RouteOptions::default(), |scope| {
    ///             scope.route("/items/{id}", web::get().to(async |id: web::Path<u32>| format!("item {id}")));
    ///         });
    ///     }
    /// }
    /// ```
    pub fn mount(
        &mut self,
        path: &str,
        options: RouteOptions,
        configure: impl Fn(&mut ServiceConfig) + Send + Sync + 'static,
    ) {
        let prefix = format!("/{}/{}", self.upid().id(), normalized(path)).trim_end_matches('/').to_owned();
        let mount = Arc::new(Mount { prefix, configure: Box::new(configure) });
        let options = RouteOptions { catch_all: true, streamed: None, ..options };
        self.route_shared(path, options, move |request| {
            // Only a simulated request has no peer.
            if request.peer.is_none() {
                return Response::text(StatusCode::NOT_IMPLEMENTED, "A simulation cannot run actix-web.")
                    .into();
            }
            let (promise, response) = Promise::new();
            actix_rt::spawn(mount.clone().serve(request, promise));
            Answer::Later(response)
        });
    }
}

impl Mount {
    async fn service(self: &Arc<Self>) -> Option<Service> {
        let instance = INSTANCES.with_borrow_mut(|instances| {
            instances.retain(|(mount, _)| mount.strong_count() > 0);
            let known = instances.iter().find(|(mount, _)| mount.as_ptr() == Arc::as_ptr(self));
            known.map(|(_, instance)| instance.clone()).unwrap_or_else(|| {
                let instance = Rc::<OnceCell<_>>::default();
                instances.push((Arc::downgrade(self), instance.clone()));
                instance
            })
        });
        let build = async || {
            let app = App::new().service(web::scope(&self.prefix).configure(&self.configure));
            app.into_factory().new_service(AppConfig::default()).await.ok().map(boxed::rc_service)
        };
        instance.get_or_init(build).await.clone()
    }

    /// Dropping `promise` responds with 500.
    async fn serve(self: Arc<Self>, request: Request, promise: Promise<Response>) {
        let Some(service) = self.service().await else { return };
        let Some(request) = self.convert(request) else {
            return promise.set(Response::new(StatusCode::BAD_REQUEST));
        };
        let response = service.call(request).await.map_or_else(HttpResponse::from_error, HttpResponse::from);
        let (head, body) = response.into_parts();
        let response = |body| Response { status: head.status(), headers: head.headers().clone(), body };
        if body.size() == BodySize::Stream {
            let (writer, reader) = BodyWriter::new();
            promise.set(response(Body::Stream(reader)));
            let closed = writer.closed();
            tokio::select! {
                () = copy(body, writer) => {}
                _ = closed => {}
            }
        } else if let Ok(bytes) = to_bytes(body).await {
            promise.set(response(Body::Bytes(bytes)));
        }
    }

    fn convert(&self, request: Request) -> Option<actix_http::Request> {
        let separator = if request.query_string.is_empty() { "" } else { "?" };
        let uri = format!("{}{separator}{}", utf8_percent_encode(&request.path, PATH), request.query_string);
        let length = request.body.len();
        let (_, mut payload) = actix_http::h1::Payload::create(true);
        payload.unread_data(request.body);
        let mut converted = actix_http::Request::with_payload(payload.into());
        let head = converted.head_mut();
        (head.method, head.uri) = (request.method, uri.parse().ok()?);
        (head.headers, head.peer_addr) = (request.headers, request.peer);
        // The body was already decompressed and dechunked.
        head.headers.remove(header::CONTENT_ENCODING);
        head.headers.remove(header::TRANSFER_ENCODING);
        head.headers.insert(header::CONTENT_LENGTH, length.into());
        request.principal.map(|principal| converted.extensions_mut().insert(principal));
        Some(converted)
    }
}

async fn copy(body: BoxBody, writer: BodyWriter) {
    let mut body = pin!(body);
    while let Some(chunk) = poll_fn(|cx| body.as_mut().poll_next(cx)).await {
        let Ok(chunk) = chunk else { return writer.abort() };
        if writer.write(chunk).is_err() {
            return;
        }
        while writer.n_waiting() > MAX_BUFFERED {
            tokio::time::sleep(SLOW_CLIENT_POLL).await;
        }
    }
    writer.finish();
}
