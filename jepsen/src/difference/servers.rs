//! The processes of both stores, each store at a loopback address of its own.

use std::path::Path;

use anyhow::{Context, Result};

use crate::cluster::{BASE_PORT, own_address};
use crate::compare::product::{Addresses, Product};
use crate::process::Process;

/// Distance between the ports of two members.
const STEP: u16 = 10;

/// A running store; its processes end when this is dropped.
#[derive(Debug)]
pub struct Servers {
    /// Where the members serve etcd's API.
    pub endpoints: Vec<String>,
    _processes: Vec<Process>,
}

impl Servers {
    /// Starts one member of etcd, or three replicas, with their data and logs in a folder. `bug` names a planted bug
    /// that is switched on in the replicas.
    ///
    /// # Errors
    /// They do not start, or do not form a cluster.
    pub async fn start(
        product: Product,
        binary: &Path,
        folder: &Path,
        bug: Option<&str>,
    ) -> Result<Self> {
        std::fs::create_dir_all(folder)
            .with_context(|| format!("cannot make {}", folder.display()))?;
        let (count, host) = match product {
            Product::Etcd => (1, own_address()?),
            Product::Quorate => (3, own_address()?),
        };
        let members: Vec<Addresses> = (0..count)
            .map(|member| Addresses::new(&host, BASE_PORT + STEP * member))
            .collect();
        let mut endpoints = Vec::new();
        let mut processes = Vec::new();
        for member in 0..count {
            let own = usize::from(member);
            let data = folder.join(format!("{}-{member}", product.name()));
            let mut command = product.command(binary, &data, &members, own);
            // No power is lost in this test, and its passwords need no protection.
            let options = match product {
                // With several uncommitted changes, etcd 3.5.16 can read an outdated user from its buffer.
                Product::Etcd => "--unsafe-no-fsync --bcrypt-cost=4 --backend-batch-limit=1",
                Product::Quorate => "--set quorate.etcd.bcryptCost=4",
            };
            command.extend(options.split(' ').map(str::to_owned));
            endpoints.push(product.etcd_address(&members[own]).to_owned());
            let variables = bug.map(|bug| ("QUORATE_BUG".to_owned(), bug.to_owned()));
            let variables: Vec<_> = variables.into_iter().collect();
            let (program, args) = command.split_first().context("a command")?;
            let log = data.with_extension("log");
            processes.push(Process::start(Path::new(program), args, &variables, &log)?);
        }
        product.form(binary, &members).await?;
        Ok(Self {
            endpoints,
            _processes: processes,
        })
    }
}
