//! The ports of a machine: one for its worker, and on a member the next one for its db node.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use axum::Router;
use dml_net::{discovery::SeedAddress, transport::server::ProxiedServer, view::MachineRole};
use futures_util::{FutureExt, future::join_all};
use program::{
    advertise::Advertise,
    listen::{self, ListenError},
};
use tokio::net::TcpListener;

use super::location::{Locator, exists};
use crate::cli::{console::Console, error::CliError, saved_cluster::Machine};

const DEFAULT_PORT: u16 = 7300;

/// The sockets of a node. One that listens on a single network has a second socket for loopback.
pub(super) struct Listener {
    sockets: Vec<TcpListener>,
    bound: SocketAddr,
    /// The address at which other machines reach it.
    pub(super) address: SocketAddr,
    /// The address at which this machine reaches it, with or without a network.
    pub(super) loopback: SocketAddr,
}

pub(super) struct Listeners {
    pub(super) worker: Listener,
    pub(super) db: Option<Listener>,
    pub(super) locator: Locator,
}

impl Listeners {
    /// Binds the `requested` address, or else the machine's last one.
    pub(super) async fn bind(
        console: &Console,
        machine: &Machine,
        requested: Option<SocketAddr>,
        advertise: Option<Advertise>,
    ) -> Result<Self, CliError> {
        let last = machine.listen.first().copied();
        let wanted = requested.or(last).unwrap_or((Ipv4Addr::UNSPECIFIED, DEFAULT_PORT).into());
        let mut locator = Locator::new(wanted.ip(), requested.is_some(), advertise);
        let db_port = match machine.listen.get(1).filter(|_| requested.is_none()) {
            Some(last) => last.port(),
            None if wanted.port() == 0 => 0,
            None => wanted.port().wrapping_add(1),
        };
        let is_gone = !locator.is_pinned && !exists(wanted.ip());
        let substitute = if is_gone { locator.next(None, &machine.dbs, true).await } else { None };
        if let Some(substitute) = substitute {
            console.eprint(&format!(
                "note: this machine no longer has {}, and listens on {substitute}",
                wanted.ip()
            ));
        }
        let ip = if is_gone { substitute.unwrap_or(Ipv4Addr::LOCALHOST.into()) } else { wanted.ip() };
        let listeners = Self::open(machine, locator, SocketAddr::new(ip, wanted.port()), db_port).await?;

        let bound = listeners.worker.bound;
        let seeds = Vec::from_iter(machine.dbs.iter().copied().map(SeedAddress::Address));
        match listen::advertised_address(advertise, bound, &seeds).await {
            _ if is_gone && substitute.is_none() => {}
            Err(ListenError::NoRoutableAddress(_)) if last.is_some() => {}
            Err(ListenError::NotInSubnet(_)) if last.is_some() && listen::interface_ips(bound).is_empty() => {
            }
            address => return Ok(listeners.advertising(address.map_err(explain)?)),
        }
        // A laptop without a network must still reach its own data. It keeps its last address, because the others
        // would mistake a loopback address for their own.
        console.eprint(
            "warning: no network was found, so other machines cannot reach this one until there is one",
        );
        let last_ip = machine.workers.first().unwrap_or(&listeners.worker.loopback).ip();
        Ok(listeners.advertising(SocketAddr::new(last_ip, bound.port())))
    }

    /// Binds the recorded ports again, after the machine has moved to `ip`.
    pub(super) async fn move_to(ip: IpAddr, machine: &Machine, locator: Locator) -> Result<Self, CliError> {
        let [port, db_port] = [0, 1].map(|node| machine.listen.get(node).map_or(0, SocketAddr::port));
        let bound = match locator.wanted.is_unspecified() {
            true => locator.wanted,
            false if exists(ip) => ip,
            // The address has gone again while the nodes stopped.
            false => Ipv4Addr::LOCALHOST.into(),
        };
        let listeners = Self::open(machine, locator, SocketAddr::new(bound, port), db_port).await?;
        Ok(listeners.advertising(SocketAddr::new(ip, port)))
    }

    async fn open(
        machine: &Machine,
        locator: Locator,
        at: SocketAddr,
        db_port: u16,
    ) -> Result<Self, CliError> {
        let worker = Listener::bind(at, machine.loopback.map_or(0, |last| last.port())).await?;
        let db = match machine.role == MachineRole::Member {
            true => Some(Listener::bind(SocketAddr::new(at.ip(), db_port), 0).await?),
            false => None,
        };
        Ok(Self { worker, db, locator })
    }

    fn advertising(mut self, address: SocketAddr) -> Self {
        self.worker.address = address;
        // A forwarded port shifts both.
        let shift = address.port().wrapping_sub(self.worker.bound.port());
        if let Some(db) = &mut self.db {
            db.address = SocketAddr::new(address.ip(), db.bound.port().wrapping_add(shift));
        }
        self
    }

    /// Returns the advertised IP address, unless only loopback is bound.
    pub(super) fn ip(&self) -> Option<IpAddr> {
        (!self.worker.bound.ip().is_loopback()).then_some(self.worker.address.ip())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Listener> {
        [&self.worker].into_iter().chain(&self.db)
    }

    /// Records the addresses, with this machine's worker as the first that its commands try.
    pub(super) fn record_in(&self, machine: &mut Machine) {
        // A substitute is not saved, so that the machine returns to the address that the user chose.
        machine.listen =
            self.iter().map(|node| SocketAddr::new(self.locator.wanted, node.bound.port())).collect();
        machine.loopback = Some(self.worker.loopback).filter(|loopback| *loopback != self.worker.address);
        let dbs = machine.dbs.clone();
        machine.set_addresses(Some(self.worker.address), &dbs, &[]);
    }
}

impl Listener {
    /// Prefers `loopback_port` for a second socket, because running commands know it.
    async fn bind(address: SocketAddr, loopback_port: u16) -> Result<Self, CliError> {
        let (socket, bound) = bind(address).await?;
        let mut sockets = vec![socket];
        let loopback = match bound.ip() {
            ip if ip.is_loopback() => bound,
            ip if ip == Ipv4Addr::UNSPECIFIED => (Ipv4Addr::LOCALHOST, bound.port()).into(),
            ip if ip == Ipv6Addr::UNSPECIFIED && exists(Ipv6Addr::LOCALHOST.into()) => {
                (Ipv6Addr::LOCALHOST, bound.port()).into()
            }
            IpAddr::V4(_) | IpAddr::V6(_) => {
                let (socket, loopback) = match bind((Ipv4Addr::LOCALHOST, loopback_port).into()).await {
                    Ok(preferred) => preferred,
                    Err(_) => bind((Ipv4Addr::LOCALHOST, 0).into()).await?,
                };
                sockets.push(socket);
                loopback
            }
        };
        Ok(Self { sockets, bound, address: bound, loopback })
    }

    /// Serves `router` on all sockets until `end` completes.
    pub(super) async fn serve(
        self,
        server: impl Fn() -> ProxiedServer,
        router: Router,
        end: impl Future<Output = ()>,
    ) {
        let end = end.shared();
        join_all(self.sockets.into_iter().map(|socket| server().serve(socket, router.clone(), end.clone())))
            .await;
    }
}

async fn bind(address: SocketAddr) -> Result<(TcpListener, SocketAddr), CliError> {
    let socket = listen::listen(address, true, false).await.map_err(explain)?;
    let bound = socket.local_addr().map_err(|error| explain(ListenError::Bind(address, error)))?;
    Ok((socket, bound))
}

fn explain(error: ListenError) -> CliError {
    if let ListenError::Bind(..) = error {
        let hint = "choose another address with --listen; a member also needs the next port";
        return CliError::failed(error.to_string()).hint(hint);
    }
    CliError::usage(error.to_string())
}
