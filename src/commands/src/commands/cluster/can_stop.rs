//! `strandline cluster can-stop`.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use strandline_broker::operations::{ClusterStatus, StopVerdict};

use super::waiting::PATIENCE;
use crate::commands::print;
use crate::http_get::{Pages, RESPONSE, body_of_success};

const LEASE_ROUTE: &str = "/cluster/stop-lease";
const POLL: Duration = Duration::from_millis(500);
/// 1 is an error of the command, and 2 one of its arguments.
const HAS_OBSTACLES: u8 = 3;

#[derive(clap::Args)]
pub struct CanStop {
    /// The node.id of a broker or a controller.
    id: i32,
    /// Wait until the node can stop. Fails when no broker has responded for a minute.
    #[arg(long)]
    wait: bool,
    /// The longest wait.
    #[arg(long, requires = "wait", default_value = "1h", value_parser = crate::values::duration)]
    timeout: Duration,
    /// Also require that every other node is up and in sync, so that only this one is down.
    #[arg(long)]
    alone: bool,
    /// With a yes, take a lease, so that no other node of the same role gets a yes until this one has restarted and is in sync.
    /// Below strandline.version 5, or without the right to change the cluster, a yes comes with a warning and no lease.
    #[arg(long)]
    lease: bool,
    /// The time after which the lease expires. Stop the node within this time.
    #[arg(long, requires = "lease", default_value = "10min", value_name = "DURATION", value_parser = crate::values::duration)]
    lease_time: Duration,
    /// Only end the node's lease, because the node will not stop or not return.
    #[arg(long, conflicts_with_all = ["wait", "alone", "lease"])]
    release: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    pages: Pages,
}

#[derive(serde::Deserialize, serde::Serialize)]
struct Release {
    node: i32,
    had_lease: bool,
}

impl Release {
    fn print(&self) {
        if self.had_lease {
            println!("The lease of node {} has ended.", self.node);
        } else {
            println!("Node {} has no lease.", self.node);
        }
    }
}

enum Failure {
    /// Another broker, or the same one later, may respond.
    Unavailable(String),
    /// A broker has responded with 503, as it does while it opens its logs. Only the timeout ends this wait.
    NotReady(String),
    Rejected(String),
}

pub async fn run(arguments: CanStop) -> Result<ExitCode, String> {
    if arguments.release {
        let node = arguments.id.to_string();
        let parameters = [("node", Some(&*node))];
        let release = arguments.pages.call("DELETE", LEASE_ROUTE, &parameters);
        print(&release.await?, arguments.json, Release::print)?;
        return Ok(ExitCode::SUCCESS);
    }
    let verdict = arguments.final_verdict().await?;
    print(&verdict, arguments.json, |verdict| {
        let can = if verdict.can_stop { "can" } else { "cannot" };
        println!("Node {} {can} stop now.", verdict.node);
        if verdict.has_lease {
            println!(
                "The node has the lease until it has restarted and is in sync, or the lease expires."
            );
        }
        for obstacle in &verdict.obstacles {
            println!("  {obstacle}");
        }
        for warning in &verdict.warnings {
            println!("warning: {warning}");
        }
    })?;
    Ok(ExitCode::from(if verdict.can_stop {
        0
    } else {
        HAS_OBSTACLES
    }))
}

impl CanStop {
    async fn final_verdict(&self) -> Result<StopVerdict, String> {
        let began = Instant::now();
        let mut heard_at = began;
        let mut printed = String::new();
        let mut addresses: Vec<_> = self.pages.addresses().collect();
        loop {
            let asked = self.ask_any(&mut addresses).await;
            let is_last = !self.wait || began.elapsed() >= self.timeout;
            let reason = match asked {
                Ok(verdict) if verdict.can_stop || is_last => return Ok(verdict),
                Ok(verdict) => {
                    heard_at = Instant::now();
                    verdict.obstacles.join("; ")
                }
                Err(Failure::NotReady(error)) if !is_last => {
                    heard_at = Instant::now();
                    error
                }
                Err(Failure::Unavailable(error)) if !is_last && heard_at.elapsed() < PATIENCE => {
                    error
                }
                Err(
                    Failure::Unavailable(error)
                    | Failure::NotReady(error)
                    | Failure::Rejected(error),
                ) => return Err(error),
            };
            if reason != printed {
                eprintln!("waiting: {reason}");
                printed = reason;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Moves the addresses that do not respond to the end.
    async fn ask_any(&self, addresses: &mut [&str]) -> Result<StopVerdict, Failure> {
        let mut errors = Vec::new();
        let mut failure: fn(String) -> Failure = Failure::Unavailable;
        for _ in 0..addresses.len() {
            match self.ask(addresses).await {
                Err(Failure::Unavailable(error)) => errors.push(error),
                Err(Failure::NotReady(error)) => {
                    failure = Failure::NotReady;
                    errors.push(error);
                }
                result => return result,
            }
            addresses.rotate_left(1);
        }
        if errors.is_empty() {
            return Err(Failure::Rejected("--http has no address".to_owned()));
        }
        Err(failure(errors.join("; ")))
    }

    /// Asks the first address.
    async fn ask(&self, addresses: &[&str]) -> Result<StopVerdict, Failure> {
        let (address, others) = addresses.split_first().unwrap_or((&"", &[]));
        let query = format!("node={}&alone={}", self.id, self.alone);
        let path = format!("/cluster/can-stop?{query}");
        let response = self.pages.get(address, &path).await;
        let response = response.map_err(Failure::Unavailable)?;
        let mut verdict = self.verdict_of(address, &path, response).await?;
        // Only a yes needs the lease, so a wait fills no audit log.
        if !(self.lease && verdict.can_stop) {
            return Ok(verdict);
        }
        let path = format!(
            "{LEASE_ROUTE}?{query}&duration_ms={}",
            self.lease_time.as_millis()
        );
        let response = self.pages.send_within(RESPONSE, "POST", address, &path);
        let response = response.await.map_err(Failure::Unavailable)?;
        // Without authentication, only the broker on the caller's own machine grants a lease.
        for other in others.iter().filter(|_| response.0 == 403) {
            let sent = self.pages.send_within(RESPONSE, "POST", other, &path).await;
            if let Ok(granted @ (200, _)) = sent {
                return self.verdict_of(other, &path, granted).await;
            }
        }
        // An error would let a pod stop without any check, or end the upgrade to this release.
        let lack = match response.0 {
            403 => "the broker does not allow this user to change the cluster",
            404 | 405 => "the broker runs an earlier release",
            _ => return self.verdict_of(address, &path, response).await,
        };
        verdict.warn_of_no_lease(lack);
        Ok(verdict)
    }

    async fn verdict_of(
        &self,
        address: &str,
        path: &str,
        (status, body): (u16, String),
    ) -> Result<StopVerdict, Failure> {
        let unavailable = if status == 503 {
            Failure::NotReady
        } else {
            Failure::Unavailable
        };
        let error = serde_json::from_str::<serde_json::Value>(&body).unwrap_or_default();
        match (
            status,
            error.get("reason").and_then(|reason| reason.as_str()),
        ) {
            (404, None) => {
                let status = self.pages.call_at(address, "GET", "/cluster/status", &[]);
                from_status(&status.await.map_err(Failure::Unavailable)?, self.id)
            }
            // A controller responds with 404 to every route of the cluster, and a broker only to an unknown id.
            (404, Some(reason)) => {
                Err(match self.pages.get(address, "/cluster/operations").await {
                    Ok((200, _)) => unknown_node(self.id),
                    Ok(_) => Failure::Unavailable(format!("{address}: {reason}")),
                    Err(error) => Failure::Unavailable(error),
                })
            }
            (400..500, Some(reason)) => Err(Failure::Rejected(format!(
                "{address}: {reason} (HTTP status {status})"
            ))),
            (_, Some(reason)) => Err(unavailable(format!("{address}: {reason}"))),
            _ => {
                let body = body_of_success(address, path, (status, body)).map_err(unavailable)?;
                serde_json::from_str(&body)
                    .map_err(|e| Failure::Rejected(format!("{address}{path}: {e}")))
            }
        }
    }
}

fn unknown_node(id: i32) -> Failure {
    Failure::Rejected(format!(
        "the cluster has no node {id}; `strandline cluster status` lists its brokers and voters"
    ))
}

/// A broker of release 0.1.2 lacks the route. Its status allows a stop only if nothing is missing.
fn from_status(status: &ClusterStatus, id: i32) -> Result<StopVerdict, Failure> {
    let voters = status
        .quorum
        .as_ref()
        .map_or(&[][..], |quorum| &quorum.voters);
    let votes = voters.iter().any(|voter| voter.id == id);
    if status.quorum.is_some() && !votes && !status.brokers.iter().any(|broker| broker.id == id) {
        return Err(unknown_node(id));
    }
    let is_missing_one = voters.iter().any(|voter| !voter.reachable)
        || (status.brokers.iter())
            .any(|broker| broker.local_bytes.is_none() || broker.state == "stopping");
    let mut obstacles = Vec::new();
    if voters.is_empty() || is_missing_one || status.under_replicated_partitions > 0 {
        let problems = status.problems.iter().map(|problem| format!("; {problem}"));
        let problems = problems.fold(String::new(), |all, problem| all + &problem);
        obstacles.push(format!(
            "release 0.1.2 allows a stop only while every node is up and in sync{problems}"
        ));
    } else if votes && voters.len() == 2 {
        obstacles.push("the metadata quorum would lose its majority: it has two voters".to_owned());
    }
    let warning =
        "release 0.1.2 does not report a sole controller or partitions without a spare replica";
    Ok(StopVerdict::new(id, obstacles, vec![warning.to_owned()]))
}
