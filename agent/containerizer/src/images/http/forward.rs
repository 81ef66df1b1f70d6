//! Sends plain HTTP requests to a proxy in absolute form. See RFC 9112, section 3.2.2.
//!
//! ureq tunnels every request with CONNECT, which proxies commonly allow only to port 443.

use ureq::config::Config;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{Buffers, ConnectionDetails, Connector, NextTimeout, Transport};
use ureq::{Agent, Error};

/// Returns an agent that sends a request for `http://PROXY/URL` as `GET URL`.
pub(super) fn agent(config: Config, connector: impl Connector) -> Agent {
    Agent::with_parts(config, AbsoluteForm(connector), DefaultResolver::default())
}

/// Wraps a connector, and each of its transports.
#[derive(Debug)]
struct AbsoluteForm<T>(T);

impl<C: Connector> Connector for AbsoluteForm<C> {
    type Out = AbsoluteForm<Box<dyn Transport>>;

    fn connect(&self, details: &ConnectionDetails, chained: Option<()>) -> Result<Option<Self::Out>, Error> {
        Ok(self.0.connect(details, chained)?.map(|it| AbsoluteForm(it.boxed())))
    }
}

impl Transport for AbsoluteForm<Box<dyn Transport>> {
    fn transmit_output(&mut self, mut amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        let output = &mut self.0.buffers().output()[..amount];
        if output.starts_with(b"GET /") {
            output.copy_within("GET /".len().., "GET ".len());
            amount -= 1;
        }
        self.0.transmit_output(amount, timeout)
    }

    fn buffers(&mut self) -> &mut dyn Buffers {
        self.0.buffers()
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.0.await_input(timeout)
    }

    fn is_open(&mut self) -> bool {
        self.0.is_open()
    }

    fn is_tls(&self) -> bool {
        self.0.is_tls()
    }
}
