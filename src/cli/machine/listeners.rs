//! The ports of a machine: one for its worker, and on a member the next one for its db node.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use dml_net::{discovery::SeedAddress, view::MachineRole};
use program::{
    advertise::Advertise,
    listen::{self, ListenError},
};
use tokio::net::TcpListener;

use crate::cli::{console::Console, error::CliError, saved_cluster::Machine};

const DEFAULT_PORT: u16 = 7300;

/// A bound socket.
pub(super) struct Listener {
    pub(super) socket: TcpListener,
    pub(super) bound: SocketAddr,
    /// The address at which other machines reach it.
    pub(super) address: SocketAddr,
}

pub(super) struct Listeners {
    pub(super) worker: Listener,
    pub(super) db: Option<Listener>,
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
        let mut worker = bind(wanted).await.map_err(explain)?;
        let seeds = Vec::from_iter(machine.dbs.iter().copied().map(SeedAddress::Address));
        worker.address = match listen::advertised_address(advertise, worker.bound, &seeds).await {
            // A laptop without a network must still reach its own data.
            Err(ListenError::NoRoutableAddress(bound)) if last.is_some() => {
                console.eprint("warning: no network was found, so other machines cannot reach this one until it restarts");
                let ip: IpAddr =
                    if bound.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() };
                SocketAddr::new(ip, bound.port())
            }
            address => address.map_err(explain)?,
        };
        if machine.role != MachineRole::Member {
            return Ok(Self { worker, db: None });
        }
        let port = match machine.listen.get(1).filter(|_| requested.is_none()) {
            Some(last) => last.port(),
            None if wanted.port() == 0 => 0,
            None => wanted.port().wrapping_add(1),
        };
        let mut db = bind(SocketAddr::new(worker.bound.ip(), port)).await.map_err(explain)?;
        // A forwarded port shifts both.
        let shift = worker.address.port().wrapping_sub(worker.bound.port());
        db.address = SocketAddr::new(worker.address.ip(), db.bound.port().wrapping_add(shift));
        Ok(Self { worker, db: Some(db) })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Listener> {
        [&self.worker].into_iter().chain(&self.db)
    }

    /// Records the addresses, with this machine's worker as the first that its commands try.
    pub(super) fn record_in(&self, machine: &mut Machine) {
        machine.listen = self.iter().map(|listener| listener.bound).collect();
        let dbs = machine.dbs.clone();
        machine.set_addresses(Some(self.worker.address), &dbs, &[]);
    }
}

async fn bind(address: SocketAddr) -> Result<Listener, ListenError> {
    let socket = listen::listen(address, true, false).await?;
    let bound = socket.local_addr().map_err(|error| ListenError::Bind(address, error))?;
    Ok(Listener { socket, bound, address: bound })
}

fn explain(error: ListenError) -> CliError {
    if let ListenError::Bind(..) = error {
        let hint = "choose another address with --listen; a member also needs the next port";
        return CliError::failed(error.to_string()).hint(hint);
    }
    CliError::usage(error.to_string())
}
