//! Copies of one cluster that share a backup store, with the real decisions about its owner and a model of the commands.
//!
//! Sites are restored from the store or from old files, rehearse, take the store over and resume. Each looks at the store
//! at random times, so it may miss several owners.

use backup_model::{Owner, Ownership, Settings, Withdrawal};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

const STEPS: usize = 60;

/// Runs a seed, and returns the first violation.
pub fn run(seed: u64) -> Result<(), String> {
    let mut random = SmallRng::seed_from_u64(seed);
    let mut world = World::default();
    world.add_site(Settings::default());
    world.take_over(0);
    // The settings in a backup file of a master.
    let mut saved = world.sites[0].settings.clone();
    for _ in 0..STEPS {
        let site = random.random_range(0..world.sites.len());
        let ownership = world.owners.len() as u64;
        match random.random_range(0..16) {
            0 => world.add_site(Settings { enabled: true, ownership, replaces_owner: true, ..Settings::default() }),
            1 => world.add_site(Settings { withdrawal: Some(Withdrawal::Rehearsal), ..Settings::default() }),
            2 => world.add_site(saved.clone()),
            3 => saved = world.sites[site].settings.clone(),
            4 => world.take_over(site),
            5 | 6 => world.sites[site].settings.withdrawal = None,
            _ => world.check_owner(site)?,
        }
    }
    // A restored site may take the store in the first round, after the owner has looked.
    for _ in 0..2 {
        (0..world.sites.len()).try_for_each(|site| world.check_owner(site))?;
    }
    if world.sites.iter().filter(|site| site.settings.is_active()).count() != 1 {
        return Err(format!("violated: in the end, exactly one site writes to the store: {world:?}"));
    }
    Ok(())
}

#[derive(Debug, Default)]
struct World {
    sites: Vec<Site>,
    owners: Vec<Owner>,
}

#[derive(Debug)]
struct Site {
    cluster: String,
    settings: Settings,
    role: Role,
}

/// The true history of a site, whatever its settings say.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// The site owned the store when it last looked.
    Owner,
    /// Since then, a site restore or a take-over has replaced it.
    Replaced,
    /// The site has never owned the store, or knows that it has lost it.
    Other,
}

impl World {
    fn add_site(&mut self, settings: Settings) {
        self.sites.push(Site { cluster: self.sites.len().to_string(), settings, role: Role::Other });
    }

    fn take_over(&mut self, site: usize) {
        self.succeed(site, true);
        let ownership = self.owners.len() as u64;
        self.sites[site].settings = Settings { enabled: true, ownership, ..Settings::default() };
    }

    fn succeed(&mut self, site: usize, replaces: bool) {
        for other in &mut self.sites {
            if replaces && other.role == Role::Owner {
                other.role = Role::Replaced;
            }
        }
        let site = &mut self.sites[site];
        site.role = Role::Owner;
        let number = self.owners.len() as u64 + 1;
        self.owners.push(Owner { number, cluster: site.cluster.clone(), key: site.settings.id.clone(), replaces });
    }

    fn owner(&self) -> Owner {
        self.owners[self.owners.len() - 1].clone()
    }

    /// Looks at the store as a master does.
    fn check_owner(&mut self, position: usize) -> Result<(), String> {
        let cluster = self.sites[position].cluster.clone();
        let before = self.sites[position].settings.clone();
        if self.owner().ownership(&cluster, &before.id, before.ownership) == Ownership::Inherited {
            self.succeed(position, before.replaces_owner);
        }
        let owner = self.owner();
        let known = self.owners.iter().find(|one| one.number == before.ownership);
        let has_successor = known.is_some_and(|it| self.owners.iter().any(|one| one.is_successor_of(&cluster, it)));
        let site = &mut self.sites[position];
        site.settings.note_owner(&cluster, &owner, has_successor);

        let is_owner = owner.cluster == cluster;
        let is_replaced = site.role == Role::Replaced;
        let has_withdrawn = matches!(site.settings.withdrawal, Some(Withdrawal::Successor(_)));
        let invariants = [
            ("a site that finds its successor withdraws", !is_replaced || has_withdrawn),
            (
                "no other site withdraws, nor one that resumed",
                is_replaced || site.settings.withdrawal == before.withdrawal,
            ),
            ("only the owner writes to the store", is_owner || !site.settings.is_active()),
            ("a rehearsal does not take the store", !is_owner || before.enabled),
        ];
        if !is_owner {
            site.role = Role::Other;
        }
        match invariants.iter().find(|(_, holds)| !holds) {
            Some((name, _)) => Err(format!("violated: {name}: site {cluster} of {self:?}")),
            None => Ok(()),
        }
    }
}
