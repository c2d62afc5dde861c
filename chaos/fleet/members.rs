//! Masters that leave the cluster, are replaced, or go to another release, while clients go on.

use std::time::Duration;

use client::Call;
use harness::Error;
use harness::fixture::{Join, QUESTION, run, write_config};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testkit::Wait;

use super::{Fleet, name_of, wait};

/// How long a master may take to end in order, and to get a vote.
const ENDING: Duration = Duration::from_secs(20);
const VOTING: Duration = Duration::from_secs(30);

impl Fleet {
    /// Lets another machine take the place of a master that has died, with an empty disk and another address. It joins by itself.
    ///
    /// # Errors
    /// [`Error::Command`] when the others give no token.
    pub async fn replace(&mut self, host: usize) -> Result<(), Error> {
        self.kill(host)?;
        // Tokens come from a leader.
        self.leader().await?;
        let token = self.until_done(&["token", "create", "--role", "master"]).await?;
        let token = self.admin.save_token(&host.to_string(), &token)?;
        self.empty_disk(host)?;
        self.seats[host].peer_port += 1;
        let running = self.others(host).into_iter().filter(|other| self.seats[*other].child.is_some());
        let masters = running.map(|other| Self::address(other).to_string()).collect();
        self.configure(host, Some(Join { masters, token }))?;
        self.launch(host)
    }

    /// Removes a master by the command, and waits until it has ended.
    ///
    /// # Errors
    /// [`Error::Command`] when it is refused, [`Error::Late`] when the master goes on.
    pub async fn remove(&mut self, host: usize, flags: &[&str]) -> Result<(), Error> {
        // It is refused while one of the others is behind.
        self.until_done(&[&["master", "remove", &name_of(host)], flags].concat()).await?;
        // One that was dead comes back.
        self.launch(host)?;
        self.ended(host).await
    }

    /// Restarts these masters at other peer addresses, with those of all as `otherMasters` if `hints` are wanted. Waits
    /// until every master has the new addresses in its log.
    ///
    /// # Errors
    /// [`Error::Late`] when they do not find each other.
    pub async fn move_masters(&mut self, hosts: &[usize], hints: bool) -> Result<(), Error> {
        for host in hosts {
            self.kill(*host)?;
            self.seats[*host].peer_port += 1;
        }
        let all: Vec<String> = (0..self.len()).map(|host| self.peer_address(host)).collect();
        for host in hosts {
            let mut file = self.configuration(*host, None);
            if hints {
                file["otherMasters"] = json!(all);
            }
            write_config(&self.config_path(*host), &file)?;
            self.launch(*host)?;
        }
        for host in 0..self.len() {
            let is_known = |members: &[Value]| all.iter().all(|peer| members.iter().any(|one| one["peer"] == *peer));
            self.await_members(host, "the new addresses in the log", is_known).await?;
        }
        // Another release may not know the hints.
        hosts.iter().try_for_each(|host| self.configure(*host, None))
    }

    /// Replaces all keys of the cluster, while the leader `leader` dies after `delay` and returns. From then on clients use the
    /// new ones.
    ///
    /// # Errors
    /// [`Error::Command`] when the keys are not replaced.
    pub async fn replace_keys(&mut self, leader: usize, delay: Duration, finish_flags: &[&str]) -> Result<(), Error> {
        let mut replacing = self.admin.command(&["keys", "replace"]);
        let first = tokio::task::spawn_blocking(move || run(&mut replacing));
        tokio::time::sleep(delay).await;
        self.kill(leader)?;
        self.launch(leader)?;
        // It may have been refused while one of them was away.
        let _ = first.await;
        self.all_ready().await?;
        self.until_done(&["keys", "replace"]).await?;
        tokio::task::block_in_place(|| self.print_kubeconfig())?;
        self.until_done(&[&["keys", "replace", "--finish"], finish_flags].concat()).await.map(drop)
    }

    /// Repeats a command until it succeeds.
    async fn until_done(&self, arguments: &[&str]) -> Result<String, Error> {
        let what = format!("the success of barque {}", arguments.join(" "));
        let attempt = async || tokio::task::block_in_place(|| run(&mut self.admin.command(arguments)));
        Ok(Wait::new(&what).within(VOTING).every(Duration::from_millis(200)).poll_async(attempt).await?)
    }

    /// Ends a master in order.
    ///
    /// # Errors
    /// [`Error::Late`] when it does not end.
    pub async fn stop(&mut self, host: usize) -> Result<(), Error> {
        self.signal(host, Signal::SIGTERM)?;
        self.ended(host).await
    }

    /// Ends a master in order and starts it again, with the other release if there is one.
    ///
    /// # Errors
    /// [`Error::Late`] when it does not end.
    pub async fn restart(&mut self, host: usize) -> Result<(), Error> {
        self.stop(host).await?;
        self.seats[host].is_other = self.other.is_some() && !self.seats[host].is_other;
        if self.seats[host].is_other {
            // Release 0.1.0 takes a join token from before a replacement of the keys for that of another cluster.
            self.configure(host, None)?;
        }
        self.launch(host)?;
        self.ready(host).await
    }

    /// Waits until all masters have a vote: until then the loss of one may be the loss of the quorum.
    ///
    /// # Errors
    /// [`Error::Late`] when one has none.
    pub async fn all_vote(&self) -> Result<(), Error> {
        let all_vote =
            |members: &[Value]| members.len() == self.len() && members.iter().all(|one| one["voter"] == true);
        for host in 0..self.len() {
            self.await_members(host, "a vote for every master", all_vote).await?;
        }
        Ok(())
    }

    async fn await_members(&self, host: usize, what: &str, are_so: impl Fn(&[Value]) -> bool) -> Result<(), Error> {
        let client = self.client(host)?;
        wait(what, VOTING, async || {
            let shown = client.json(Call::get("/barque/v1/status").deadline(QUESTION)).await?;
            if shown["members"].as_array().is_some_and(|members| are_so(members)) {
                return Ok(Some(()));
            }
            Err(Error::Answer(format!("{} shows {}", name_of(host), shown["members"])))
        })
        .await
    }

    /// Waits until a master has ended by itself.
    ///
    /// # Errors
    /// [`Error::Late`] when it goes on.
    pub async fn ended(&mut self, host: usize) -> Result<(), Error> {
        self.ended_within(host, ENDING).await
    }

    /// [`Fleet::ended`] with another deadline.
    pub(crate) async fn ended_within(&mut self, host: usize, patience: Duration) -> Result<(), Error> {
        let what = format!("the end of master {}", host + 1);
        let ended = async || self.reap(host).map(|_| self.seats[host].child.is_none().then_some(())).transpose();
        Wait::new(&what).within(patience).poll_async(ended).await?
    }
}
