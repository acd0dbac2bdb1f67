//! Nodes and edges, and which of them are shown.

use std::collections::{BTreeMap, HashMap};

use isthmus_api::flow::{FlowEdge, FlowNode, FlowNodeKind as Kind};
use isthmus_model::IdMap;

use crate::pace;

/// The columns, in the direction of the flow.
pub(super) const PRODUCERS: usize = 0;
pub(super) const ROUTERS: usize = 1;
pub(super) const QUEUES: usize = 2;
pub(super) const CONSUMERS: usize = 3;

/// An object whose neighbourhood is shown.
#[derive(Debug)]
pub(super) enum Focus {
    Queue(String),
    Exchange(String),
    Topic(String),
    Bridge(String),
    DeliveryStream(String),
}

impl Focus {
    pub(super) fn parse(text: &str) -> Result<Focus, String> {
        match text.split_once(':') {
            Some(("queue", name)) => Ok(Focus::Queue(name.into())),
            Some(("exchange", name)) => Ok(Focus::Exchange(name.into())),
            Some(("topic", name)) => Ok(Focus::Topic(name.into())),
            Some(("bridge", name)) => Ok(Focus::Bridge(name.into())),
            Some(("delivery_stream", name)) => Ok(Focus::DeliveryStream(name.into())),
            _ => Err("focus must be KIND:NAME, where KIND is queue, exchange, topic, bridge or \
                      delivery_stream"
                .into()),
        }
    }
}

/// What is requested.
#[derive(Debug)]
pub(super) struct Selection {
    pub(super) focus: Option<Focus>,
    /// In lower case.
    pub(super) name: Option<String>,
    pub(super) shows_idle: bool,
    /// The most nodes in a column.
    pub(super) limit: usize,
}

impl Selection {
    pub(super) fn needs_idle(&self) -> bool {
        self.shows_idle || self.focus.is_some() || self.name.is_some()
    }
}

/// The sum of the rates that are known.
fn sum(one: Option<f64>, other: Option<f64>) -> Option<f64> {
    one.zip(other).map(|(one, other)| one + other).or(one).or(other)
}

/// Edges between two queues are for dead letters.
#[derive(Debug, Default)]
pub(super) struct Graph {
    pub(super) nodes: Vec<FlowNode>,
    places: HashMap<String, usize>,
    /// Rates, by the places of both ends.
    edges: IdMap<(usize, usize), Option<f64>>,
}

impl Graph {
    /// The place of the node with this id, which `new` describes if it is not there yet.
    pub(super) fn node(&mut self, id: String, new: impl FnOnce() -> FlowNode) -> usize {
        *self.places.entry(id).or_insert_with_key(|id| {
            self.nodes.push(FlowNode { id: id.clone(), ..new() });
            self.nodes.len() - 1
        })
    }

    /// Adds an edge that is defined, whether or not it is used.
    pub(super) fn connect(&mut self, from: usize, to: usize, rate: Option<f64>) {
        let known = self.edges.entry((from, to)).or_default();
        *known = sum(*known, rate);
    }

    /// Adds an edge that was used recently.
    pub(super) fn add_flow(&mut self, from: usize, to: usize, rate: Option<f64>) {
        self.connect(from, to, rate);
        self.nodes[from].active = true;
        self.nodes[to].active = true;
    }

    /// Messages may pass through exchanges at which nothing is measured: those between two active ones.
    pub(super) fn activate_paths_between_exchanges(&mut self) {
        let is_router = |at: usize| self.nodes[at].column == ROUTERS;
        let between = self.edges.keys().filter(|(from, to)| is_router(*from) && is_router(*to));
        let mut sides = vec![[false; 2]; self.nodes.len()];
        for &(from, to) in pace::each(between) {
            sides[to][0] |= self.nodes[from].active;
            sides[from][1] |= self.nodes[to].active;
        }
        for (node, [is_fed, feeds]) in self.nodes.iter_mut().zip(sides) {
            node.active |= is_fed && feeds;
        }
    }

    fn is_dead_letter(&self, (from, to): (usize, usize)) -> bool {
        self.nodes[from].column == QUEUES && self.nodes[to].column == QUEUES
    }

    /// Gives each node the rate at which messages reach it, or else leave it.
    fn add_rates(&mut self) {
        let mut rates = vec![[None, None]; self.nodes.len()];
        for ((from, to), rate) in pace::each(&self.edges) {
            rates[*to][0] = sum(rates[*to][0], *rate);
            rates[*from][1] = sum(rates[*from][1], *rate);
        }
        for (node, [arriving, leaving]) in self.nodes.iter_mut().zip(rates) {
            let own = if node.column == PRODUCERS { leaving } else { arriving };
            node.rate = node.rate.or(own);
        }
    }

    /// The selected nodes, and those of `allowed` upstream and downstream of them.
    fn neighbourhood(&self, allowed: &[bool]) -> Vec<bool> {
        let selected: Vec<bool> = self.nodes.iter().map(|node| node.selected).collect();
        let mut found = selected.clone();
        for is_upstream in [false, true] {
            let mut steps: Vec<(usize, usize)> = pace::each(self.edges.keys())
                .map(|&(from, to)| if is_upstream { (to, from) } else { (from, to) })
                .collect();
            steps.sort_unstable();
            let mut seen = selected.clone();
            let mut open: Vec<usize> = (0..seen.len()).filter(|at| seen[*at]).collect();
            while let Some(at) = open.pop() {
                let first = steps.partition_point(|(from, _)| *from < at);
                for &(_, next) in pace::each(&steps[first..]).take_while(|(from, _)| *from == at) {
                    // Many queues share a dead-letter queue, and their flows are not related.
                    let is_last = self.is_dead_letter((at, next));
                    found[next] |= allowed[next] && (!is_last || selected[at]);
                    if allowed[next] && !is_last && !std::mem::replace(&mut seen[next], true) {
                        open.push(next);
                    }
                }
            }
        }
        found
    }

    /// The nodes that fit the selection, before its limit.
    fn candidates(&mut self, selection: &Selection) -> Vec<bool> {
        let mut fits = vec![true; self.nodes.len()];
        if selection.focus.is_some() {
            fits = self.neighbourhood(&fits);
        } else if !selection.shows_idle {
            fits = self.nodes.iter().map(|node| node.active).collect();
        }
        let Some(name) = &selection.name else { return fits };
        for (node, fits) in pace::each(self.nodes.iter_mut().zip(&fits)) {
            let matches = node.name.to_lowercase().contains(name);
            node.selected = (*fits || selection.focus.is_none()) && matches;
        }
        self.neighbourhood(&fits)
    }

    /// The busiest nodes of each column, and one node for the others.
    pub(super) fn show(mut self, selection: &Selection) -> (Vec<FlowNode>, Vec<FlowEdge>) {
        self.add_rates();
        let fits = self.candidates(selection);
        let mut shown_as: Vec<Option<usize>> = vec![None; fits.len()];
        let mut shown = Vec::new();
        for column in PRODUCERS..=CONSUMERS {
            let mut places: Vec<usize> = (0..fits.len())
                .filter(|at| fits[*at] && self.nodes[*at].column == column)
                .collect();
            // One omitted node would take the same room as its summary.
            if places.len() > selection.limit + 1 {
                places.select_nth_unstable_by(selection.limit, |one, other| {
                    pace::step();
                    busier_first(&self.nodes[*one], &self.nodes[*other])
                });
                let omitted = places.split_off(selection.limit);
                let more = self.summarise(column, &omitted);
                omitted.into_iter().for_each(|at| shown_as[at] = Some(more));
                shown.push(more);
            }
            places.iter().for_each(|at| shown_as[*at] = Some(*at));
            shown.extend(places);
        }
        let mut edges: BTreeMap<(&str, &str), Option<f64>> = BTreeMap::new();
        for (&(from, to), rate) in pace::each(&self.edges) {
            if let Some((from, to)) = shown_as[from].zip(shown_as[to]).filter(|(a, b)| a != b) {
                let known = edges.entry((&self.nodes[from].id, &self.nodes[to].id)).or_default();
                *known = sum(*known, *rate);
            }
        }
        let edges = edges.into_iter().map(|((from, to), rate)| FlowEdge {
            from: from.to_owned(),
            to: to.to_owned(),
            rate,
        });
        let mut nodes: Vec<&FlowNode> = shown.into_iter().map(|at| &self.nodes[at]).collect();
        nodes.sort_unstable_by_key(|node| (node.column, &node.id));
        (nodes.into_iter().cloned().collect(), edges.collect())
    }

    fn summarise(&mut self, column: usize, omitted: &[usize]) -> usize {
        let mut more =
            FlowNode { count: omitted.len() as u64, ..FlowNode::new(Kind::More, column, "") };
        for node in omitted.iter().map(|at| &self.nodes[*at]) {
            more.rate = sum(more.rate, node.rate);
            more.messages += node.messages;
            more.active |= node.active;
        }
        self.node(format!("more:{column}"), || more)
    }
}

/// Rates count by their magnitude, so that similar nodes do not swap places with every refresh.
fn busier_first(one: &FlowNode, other: &FlowNode) -> std::cmp::Ordering {
    let rank = |node: &FlowNode| {
        let rate = (node.rate.unwrap_or(0.0) * 10.0) as u64;
        (node.selected, rate.checked_ilog2(), node.messages.checked_ilog2(), node.active)
    };
    rank(other).cmp(&rank(one)).then_with(|| one.id.cmp(&other.id))
}
