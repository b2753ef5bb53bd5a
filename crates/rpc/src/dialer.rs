//! Opens channels to one server, optionally at a fixed socket address, so that connecting needs no DNS lookup.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio_util::either::Either;
use tokio_util::io::InspectReader;
use tonic::transport::{Channel, Endpoint};

use crate::channel::{self, ChannelOptions, ConnectError};

/// A server's address, and the settings of connections to it.
#[derive(Clone, Debug)]
pub struct Dialer {
    endpoint: Endpoint,
    options: ChannelOptions,
    socket: Option<SocketAddr>,
}

/// Notifies when its connection is dropped.
struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl Dialer {
    /// For the server at `host:port`. Each connection looks the host up.
    ///
    /// # Errors
    /// The address is malformed.
    pub fn new(address: &str, options: &ChannelOptions) -> Result<Self, ConnectError> {
        Ok(Self {
            endpoint: channel::endpoint(address, options)?,
            options: options.clone(),
            socket: None,
        })
    }

    /// Connects to `socket` instead. TLS still verifies the host name.
    #[must_use]
    pub fn at(self, socket: SocketAddr) -> Self {
        let socket = Some(socket);
        Self { socket, ..self }
    }

    /// A channel that connects on first use, and again after its connection has closed, which `closed` reports. Its
    /// tasks run in the current runtime.
    pub(crate) fn channel(&self, closed: &Arc<Notify>) -> Channel {
        self.open(&self.endpoint, closed.clone())
    }

    /// A channel for the requests of many clients: one that does not read its response delays no other.
    pub(crate) fn shared_channel(&self) -> Channel {
        self.open(&channel::shared(self.endpoint.clone()), Arc::default())
    }

    fn open(&self, endpoint: &Endpoint, closed: Arc<Notify>) -> Channel {
        let Some(socket) = self.socket else {
            return channel::lazy(endpoint, &self.options);
        };
        let options = self.options.clone();
        endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
            let (options, closed) = (options.clone(), closed.clone());
            Box::pin(async move {
                let connecting = TcpStream::connect(socket);
                let tcp = tokio::time::timeout(options.connect_timeout, connecting).await??;
                tcp.set_nodelay(true)?;
                let host = uri.host().unwrap_or_default();
                let stream = match &options.tls {
                    None => Either::Left(tcp),
                    Some(tls) => Either::Right(Box::new(tls.handshake(host, tcp).await?)),
                };
                // The closure ties the guard to the stream, which hyper drops when the connection closes.
                let guard = NotifyOnDrop(closed);
                let stream = InspectReader::new(stream, move |_: &[u8]| {
                    let _keep = &guard;
                });
                Ok::<_, io::Error>(TokioIo::new(stream))
            })
        }))
    }
}
