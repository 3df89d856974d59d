//! The dependencies between steps, and their topological order.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    document::{Document, child},
    step::ParsedStep,
    suggestion,
};

/// The names in expressions that are not steps.
const VARIABLES: [&str; 4] = ["index", "item", "params", "run"];

/// The dependencies of one step, by position in the source.
#[derive(Default)]
struct Edges {
    needs: BTreeSet<usize>,
    tolerates: BTreeSet<usize>,
    reads: BTreeSet<(usize, String)>,
}

/// Resolves the references between steps, and sorts each after those that it needs. Returns `None` if that is
/// impossible, after reporting why.
pub(super) fn connect(document: &mut Document, steps: Vec<ParsedStep>) -> Option<Vec<ParsedStep>> {
    let ordinary = steps.iter().enumerate().filter(|(_, step)| step.definition.on_outcome.is_none());
    let names: BTreeMap<&str, usize> =
        ordinary.map(|(index, step)| (step.definition.name.as_str(), index)).collect();
    let edges: Vec<Edges> = steps.iter().map(|step| find_edges(document, step, &names)).collect();
    let mut positions: Vec<Option<u32>> = vec![None; steps.len()];
    for placed in 0..steps.len() as u32 {
        let is_placed = |index: &usize| positions[*index].is_some();
        let next =
            (0..steps.len()).find(|index| !is_placed(index) && edges[*index].needs.iter().all(is_placed));
        let Some(next) = next else {
            report_cycle(document, &steps, &edges, is_placed);
            return None;
        };
        positions[next] = Some(placed);
    }
    let position = |index: &usize| positions[*index].expect("every step has been placed");
    let mut steps: Vec<(u32, ParsedStep)> = positions.iter().flatten().copied().zip(steps).collect();
    for ((_, step), edges) in steps.iter_mut().zip(&edges) {
        step.definition.needs = edges.needs.iter().map(position).collect();
        step.definition.tolerates = edges.tolerates.iter().map(position).collect();
        step.definition.reads =
            edges.reads.iter().map(|(index, field)| (position(index), field.clone())).collect();
    }
    steps.sort_by_key(|(position, _)| *position);
    Some(steps.into_iter().map(|(_, step)| step).collect())
}

fn find_edges(document: &mut Document, step: &ParsedStep, names: &BTreeMap<&str, usize>) -> Edges {
    let mut edges = Edges::default();
    let unknown = |name: &str| {
        format!("there is no step '{name}'{}", suggestion(name, names.keys().copied().chain(VARIABLES)))
    };
    for (position, name) in step.after.iter().enumerate() {
        match names.get(name.as_str()) {
            Some(index) => drop(edges.needs.insert(*index)),
            None => document.error(&child(&step.at("after"), [position]), unknown(name)),
        }
    }
    for (path, expression) in step.all_expressions() {
        let references = expression.references().into_iter().filter(|(name, ..)| !VARIABLES.contains(name));
        for (name, field, offset) in references {
            let (Some(index), Some(field)) = (names.get(name), field) else {
                let incomplete = format!("name an output of the step, such as {name}.state");
                let message = if names.contains_key(name) { incomplete } else { unknown(name) };
                document.error_in(&path, expression.source(), offset, message);
                continue;
            };
            edges.needs.insert(*index);
            edges.reads.insert((*index, field.into()));
            if path == step.at("when") && ["state", "error"].contains(&field) {
                edges.tolerates.insert(*index);
            }
        }
    }
    if step.definition.on_outcome.is_some() {
        edges.needs.extend(names.values());
        edges.tolerates.extend(names.values());
    }
    edges
}

/// Reports a cycle among the steps that could not be placed. Each of them needs another, so following those leads into one.
fn report_cycle(
    document: &mut Document,
    steps: &[ParsedStep],
    edges: &[Edges],
    is_placed: impl Fn(&usize) -> bool,
) {
    let mut walk = Vec::new();
    let mut next = (0..steps.len()).find(|index| !is_placed(index));
    while let Some(index) = next {
        if let Some(start) = walk.iter().position(|visited| *visited == index) {
            let cycle =
                walk[start..].iter().chain([&index]).map(|index| steps[*index].definition.name.as_str());
            let message = format!("these steps form a cycle: {}", Vec::from_iter(cycle).join(" needs "));
            return document.error(&steps[index].path, message);
        }
        walk.push(index);
        next = edges[index].needs.iter().copied().find(|need| !is_placed(need));
    }
}
