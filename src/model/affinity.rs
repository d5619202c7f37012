//! The typed form of affinities, spread and the rules between jobs, and their validation.

use std::{collections::BTreeSet, fmt};

use crate::{
    Attribute, Constraint, InvalidList, JobSpec, Name, Operator,
    options::{JobAffinity, PlacementOptions, Spread},
};

/// The most entries of `placement.spread`.
pub const MAX_SPREAD: usize = 4;
/// The most entries of each list of affinities.
pub const MAX_AFFINITIES: usize = 16;
/// The largest weight.
pub const MAX_WEIGHT: u32 = 100;
const DEFAULT_WEIGHT: i32 = 50;

/// A rule about the other tasks in a domain: the nodes that have the same value of `topology`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rule {
    /// The job whose tasks count, in the same namespace.
    pub job: Name,
    /// The attribute that defines the domains.
    pub topology: Attribute,
    /// What the rule asks for.
    pub relation: Relation,
}

/// What a [`Rule`] asks of a domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Relation {
    /// It has fewer than this many other replicas of the task's own job.
    Distinct(u32),
    /// It has a task of the job.
    With,
    /// It has no task of the job.
    Avoids,
    /// It has no task of the job, because that job's anti-affinity says so.
    AvoidedBy,
}

impl Relation {
    /// Whether a domain with that many replicas of the rule's job is acceptable.
    #[must_use]
    pub fn allows(self, replicas: usize) -> bool {
        match self {
            Self::Distinct(limit) => replicas < limit as usize,
            Self::With => replicas > 0,
            Self::Avoids | Self::AvoidedBy => replicas == 0,
        }
    }
}

impl Rule {
    /// `on the node`, or `in the same node.zone`.
    #[must_use]
    pub fn place(&self) -> String {
        match &self.topology {
            Attribute::Name => "on the node".to_owned(),
            other => format!("in the same {other}"),
        }
    }
}

/// Describes a violation.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let job = &self.job;
        let place = self.place();
        match self.relation {
            Relation::Distinct(1) => write!(f, "another replica runs {place} (distinct)"),
            Relation::Distinct(limit) => write!(f, "{limit} other replicas run {place} (distinct)"),
            Relation::With => write!(f, "job {job} does not run {place} (jobAffinities)"),
            Relation::Avoids => write!(f, "job {job} runs {place} (jobAntiAffinities)"),
            Relation::AvoidedBy => write!(f, "job {job} runs {place} (jobAntiAffinities of {job})"),
        }
    }
}

/// One entry of `placement.spread`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpreadRule {
    /// The attribute over whose values the tasks are spread.
    pub attribute: Attribute,
    /// `None` for a plain spread, which outranks all weights.
    pub weight: Option<u32>,
    /// Percentages by value.
    pub targets: Vec<(String, u32)>,
}

impl SpreadRule {
    /// The percentage of a value that the targets list.
    #[must_use]
    pub fn target(&self, value: &str) -> Option<u32> {
        self.targets.iter().find(|(listed, _)| self.attribute.equal(value, listed)).map(|(_, share)| *share)
    }

    /// An error has the field and the reason.
    fn parse(spread: &Spread) -> Result<Self, (&'static str, String)> {
        let attribute = Attribute::parse(&spread.attribute).map_err(|why| ("attribute", why))?;
        let mut targets = Vec::new();
        for (value, share) in &spread.targets {
            let value = attribute.operand(value).map_err(|why| ("targets", why))?;
            targets.push((value, percent(share).unwrap_or(0)));
        }
        let sum: u32 = targets.iter().map(|(_, share)| share).sum();
        if sum > 100 {
            return Err(("targets", format!("the percentages add up to {sum}: at most 100")));
        }
        let weight = match spread.weight {
            0 => (!targets.is_empty()).then_some(DEFAULT_WEIGHT.unsigned_abs()),
            weight => Some(weight),
        };
        Ok(Self { attribute, weight, targets })
    }
}

impl JobSpec {
    fn placement_options(&self) -> impl Iterator<Item = &PlacementOptions> {
        self.job_options.placement.iter()
    }

    /// The entries of `placement.spread`.
    pub fn spread_rules(&self) -> impl Iterator<Item = SpreadRule> {
        self.placement_options().flat_map(|all| &all.spread).filter_map(|one| SpreadRule::parse(one).ok())
    }

    /// The attributes of `placement.spread`.
    #[must_use]
    pub fn spread(&self) -> Vec<Attribute> {
        self.spread_rules().map(|rule| rule.attribute).collect()
    }

    /// The conditions of `placement.affinities`, with their weights.
    pub fn affinities(&self) -> impl Iterator<Item = (Constraint, i32)> {
        self.placement_options().flat_map(|all| &all.affinities).filter_map(|one| {
            Some((condition(&one.r#match).ok()?, weight(&one.weight).unwrap_or(DEFAULT_WEIGHT)))
        })
    }

    /// The rules about other jobs, with their weights: negative for anti-affinity, and 0 if the rule is required.
    pub fn job_rules(&self) -> impl Iterator<Item = (Rule, i32)> {
        self.placement_options().flat_map(|all| {
            let with = all.job_affinities.iter().filter_map(|one| job_rule(one, Relation::With));
            with.chain(all.job_anti_affinities.iter().filter_map(|one| job_rule(one, Relation::Avoids)))
        })
    }

    /// The `distinct` constraints and the required rules about other jobs.
    pub fn required_rules(&self) -> impl Iterator<Item = Rule> {
        let distinct = self.placement.constraints.iter().filter_map(|constraint| {
            let Operator::Distinct(limit) = constraint.operator else { return None };
            let topology = constraint.attribute.clone();
            Some(Rule { job: self.name.clone(), topology, relation: Relation::Distinct(limit) })
        });
        distinct.chain(self.job_rules().filter(|(_, weight)| *weight == 0).map(|(rule, _)| rule))
    }
}

fn job_rule(affinity: &JobAffinity, relation: Relation) -> Option<(Rule, i32)> {
    let rule = Rule { job: affinity.job.parse().ok()?, topology: topology(affinity).ok()?, relation };
    let weight = i32::try_from(affinity.weight).ok()?;
    Some((rule, if relation == Relation::With { weight } else { -weight }))
}

fn topology(affinity: &JobAffinity) -> Result<Attribute, String> {
    if affinity.topology.is_empty() { Ok(Attribute::Name) } else { Attribute::parse(&affinity.topology) }
}

/// A constraint that depends on the node alone.
pub(crate) fn condition(text: &str) -> Result<Constraint, String> {
    let constraint = Constraint::parse("", text).map_err(|invalid| invalid.reason)?;
    if matches!(constraint.operator, Operator::Distinct(_)) {
        return Err("distinct cannot be an affinity: use placement.spread".to_owned());
    }
    Ok(constraint)
}

pub(crate) fn weight(text: &str) -> Option<i32> {
    text.trim().parse::<i32>().ok().filter(|weight| (1..=MAX_WEIGHT).contains(&weight.unsigned_abs()))
}

pub(crate) fn percent(text: &str) -> Option<u32> {
    let text = text.trim();
    text.strip_suffix('%').unwrap_or(text).trim_end().parse::<u32>().ok().filter(|share| *share <= 100)
}

pub(crate) fn check(spec: &JobSpec, out: &mut InvalidList) {
    for (index, one) in spec.placement.constraints.iter().enumerate().filter(|_| spec.kind.is_global()) {
        if matches!(one.operator, Operator::Distinct(_)) && one.attribute != Attribute::Name {
            out.push(
                format!("placement.constraints[{index}]"),
                "a global job runs on every eligible node: remove distinct, or use a service",
            );
        }
    }
    let Some(options) = &spec.job_options.placement else { return };
    for (list, count, max) in [
        ("spread", options.spread.len(), MAX_SPREAD),
        ("affinities", options.affinities.len(), MAX_AFFINITIES),
        ("jobAffinities", options.job_affinities.len(), MAX_AFFINITIES),
        ("jobAntiAffinities", options.job_anti_affinities.len(), MAX_AFFINITIES),
    ] {
        if count > max {
            out.push(format!("placement.{list}"), format!("too many entries: {count}, at most {max}"));
        } else if count > 0 && list != "spread" && spec.kind.is_global() {
            out.push(
                format!("placement.{list}"),
                "a global job runs on every eligible node: use constraints",
            );
        }
    }
    for (index, spread) in options.spread.iter().enumerate() {
        if let Err((field, why)) = SpreadRule::parse(spread) {
            out.push(format!("placement.spread[{index}].{field}"), why);
        }
    }
    check_job_rules(spec, options, out);
}

fn check_job_rules(spec: &JobSpec, options: &PlacementOptions, out: &mut InvalidList) {
    let mut seen = BTreeSet::new();
    for (list, entries, instead) in [
        ("jobAffinities", &options.job_affinities, "a constraint or strategy: binpack"),
        ("jobAntiAffinities", &options.job_anti_affinities, "distinct_hosts, distinct or placement.spread"),
    ] {
        for (index, entry) in entries.iter().enumerate() {
            let path = format!("placement.{list}[{index}]");
            let job = &entry.job;
            match topology(entry) {
                Err(why) => out.push(format!("{path}.topology"), why),
                Ok(_) if job == spec.name.as_str() => {
                    out.push(format!("{path}.job"), format!("{job} is this job: use {instead}"));
                }
                Ok(topology) if !seen.insert((job, topology.clone())) => {
                    out.push(
                        path,
                        format!("there is already a rule for job {job} and {topology}: remove one"),
                    );
                }
                Ok(_) => {}
            }
        }
    }
}
