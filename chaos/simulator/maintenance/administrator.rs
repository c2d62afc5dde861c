//! The administrator, who interferes at random while faults last, and then brings a halted operation to its end.

use maintenance_model::api::{Change, Control, State};
use maintenance_model::control;
use maintenance_model::record::Operation;

use super::cluster::Cluster;
use super::machine::Power;
use super::scenario::{Context, Seconds};

#[derive(Default)]
pub struct Administrator {
    /// When the present halt gets attention.
    attends_at: Option<Seconds>,
    /// The halts that were attended to after the end of the faults.
    pub calm_halts: u32,
}

impl Administrator {
    pub fn tick(&mut self, operation: &mut Operation, cluster: &mut Cluster, context: &mut Context) {
        if cluster.leader.is_none() {
            return;
        }
        if context.has_faults() && context.one_in(context.scenario.ticks_per_whim) {
            let name = operation.machines[context.index(operation.machines.len())].name().to_owned();
            let change = [Change::Cancel, Change::Resume, Change::Skip { name }][context.index(3)].clone();
            send(change, operation, context);
        }
        if operation.state() != State::Halted {
            self.attends_at = None;
            return;
        }
        if *self.attends_at.get_or_insert_with(|| context.after(4..60)) <= context.now {
            self.attends_at = None;
            self.calm_halts += u32::from(!context.has_faults());
            self.attend(operation, cluster, context);
        }
    }

    /// Removes the causes of a halt, and continues or cancels the operation.
    fn attend(&self, operation: &mut Operation, cluster: &mut Cluster, context: &mut Context) {
        for member in &mut cluster.members {
            member.blocked_until = 0;
            let machine = &mut member.machine;
            if !machine.is_dead() || machine.is_removed {
                continue;
            }
            if context.one_in(2) {
                context.trace(format_args!("ADMINISTRATOR repairs {}", machine.name));
                machine.power = Power::Off { until: context.now };
            } else {
                context.trace(format_args!("ADMINISTRATOR removes {}", machine.name));
                machine.is_removed = true;
                send(Change::Skip { name: machine.name.clone() }, operation, context);
            }
        }
        let members = &cluster.members;
        cluster.volumes.retain(|volume| volume.iter().all(|replica| !members[replica.member].machine.is_removed));
        // Without a master that was removed, the operation may need an outage that it has no consent for.
        let gives_up =
            context.one_in(6) || (self.calm_halts > 2 && members.iter().any(|member| member.machine.is_removed));
        if gives_up {
            send(Change::Cancel, operation, context);
        }
        if operation.state() == State::Halted {
            send(Change::Resume, operation, context);
        }
    }
}

fn send(change: Change, operation: &mut Operation, context: &Context) {
    let control = Control { operation: operation.id.clone(), change };
    match control::apply(operation, &control, "admin", context.timestamp()) {
        Ok(next) => {
            context.trace(format_args!("ADMINISTRATOR: {:?}", control.change));
            *operation = next;
        }
        Err(refusal) => context.trace(format_args!("ADMINISTRATOR: {:?} is refused: {refusal}", control.change)),
    }
}
