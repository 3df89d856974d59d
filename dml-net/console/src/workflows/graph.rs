//! Draws a workflow's steps as a layered graph, from left to right.
//!
//! The layout follows Sugiyama, Tagawa and Toda, "Methods for Visual Understanding of Hierarchical System Structures"
//! (1981): an edge gets a lane of its own in each layer that it crosses, and a layer is ordered by barycenter.

use std::collections::{BTreeMap, BTreeSet};

use dml_net_protocol::format::abbreviate;
use maud::{Markup, html};

const NODE_WIDTH: usize = 160;
const NODE_HEIGHT: usize = 46;
const COLUMN_GAP: usize = 44;
const ROW_GAP: usize = 14;
const MARGIN: usize = 4;

/// The number of characters that fit on the first and the second line of a node.
const LINE_CHARS: [usize; 2] = [17, 23];

/// A step to draw.
pub(super) struct GraphNode<'a> {
    pub(super) name: &'a str,
    pub(super) needs: &'a [String],
    /// The second line.
    pub(super) caption: String,
    /// Further lines for the tooltip.
    pub(super) details: Vec<String>,
    pub(super) class: &'static str,
    pub(super) link: Option<String>,
}

/// A place in a layer. It holds a step, or a lane for the edges that pass through from that step.
struct Slot {
    node: usize,
    is_lane: bool,
    /// The steps whose slots in the previous layer lead here.
    sources: Vec<usize>,
    center: usize,
}

impl Slot {
    fn height(&self) -> usize {
        if self.is_lane { 0 } else { NODE_HEIGHT }
    }
}

/// Returns each node's direct dependencies, without those that it also has through another (the transitive reduction).
fn direct_needs(nodes: &[GraphNode<'_>]) -> Vec<Vec<usize>> {
    let positions: BTreeMap<_, _> =
        nodes.iter().enumerate().map(|(position, node)| (node.name, position)).collect();
    let mut ancestors: Vec<BTreeSet<usize>> = Vec::new();
    let mut direct = Vec::new();
    for (position, node) in nodes.iter().enumerate() {
        let needs = node.needs.iter().filter_map(|name| positions.get(name.as_str()).copied());
        let needs: BTreeSet<_> = needs.filter(|need| *need < position).collect();
        let indirect: BTreeSet<_> = needs.iter().flat_map(|need| &ancestors[*need]).copied().collect();
        direct.push(needs.difference(&indirect).copied().collect());
        ancestors.push(&needs | &indirect);
    }
    direct
}

fn center_of(layer: &[Slot], node: usize) -> usize {
    layer.iter().find(|slot| slot.node == node).map_or(0, |slot| slot.center)
}

/// Places the nodes, each of which must come after those that it needs.
fn layers(nodes: &[GraphNode<'_>]) -> Vec<Vec<Slot>> {
    let needs = direct_needs(nodes);
    let mut depths: Vec<usize> = Vec::new();
    let mut last_uses = vec![0; nodes.len()];
    for sources in &needs {
        let depth = sources.iter().map(|source| depths[*source] + 1).max().unwrap_or(0);
        sources.iter().for_each(|source| last_uses[*source] = depth.max(last_uses[*source]));
        depths.push(depth);
    }
    let mut layers: Vec<Vec<Slot>> = Vec::new();
    for depth in 0..depths.iter().max().map_or(0, |deepest| deepest + 1) {
        let previous = layers.last().map_or(&[][..], Vec::as_slice);
        let slot = |node: usize| {
            let is_lane = depths[node] < depth && depth < last_uses[node];
            let sources = if is_lane { vec![node] } else { needs[node].clone() };
            let total: usize = sources.iter().map(|source| center_of(previous, *source)).sum();
            let center = total / sources.len().max(1);
            (is_lane || depths[node] == depth).then_some(Slot { node, is_lane, sources, center })
        };
        let mut layer: Vec<_> = (0..nodes.len()).filter_map(slot).collect();
        layer.sort_by_key(|slot| slot.center);
        // Each slot stays at its barycenter unless the one above is in the way.
        let mut free = MARGIN;
        for slot in &mut layer {
            slot.center = slot.center.max(free + slot.height() / 2);
            free = slot.center + slot.height() / 2 + ROW_GAP;
        }
        layers.push(layer);
    }
    layers
}

fn left_of(depth: usize) -> usize {
    MARGIN + depth * (NODE_WIDTH + COLUMN_GAP)
}

/// Returns the path data of all edges that end in or cross a layer.
fn edges(depth: usize, previous: &[Slot], layer: &[Slot]) -> String {
    let end = left_of(depth);
    let start = end - COLUMN_GAP;
    let middle = end - COLUMN_GAP / 2;
    let mut path = String::new();
    for slot in layer {
        let to = slot.center;
        for from in slot.sources.iter().map(|source| center_of(previous, *source)) {
            path += &format!("M{start} {from}C{middle} {from} {middle} {to} {} {to}", end - 6);
        }
        path += &match slot.is_lane {
            true => format!("h{}", NODE_WIDTH + 6),
            false => "h5m-5 -4l5 4l-5 4".into(),
        };
    }
    path
}

/// Renders the graph. It scrolls if it is larger than the page.
pub(super) fn render(nodes: &[GraphNode<'_>]) -> Markup {
    let layers = layers(nodes);
    let width = (left_of(layers.len()) + MARGIN).saturating_sub(COLUMN_GAP);
    let height =
        layers.iter().flatten().map(|slot| slot.center + slot.height() / 2).max().unwrap_or(0) + MARGIN;
    html! {
        div.wide.graph tabindex="0" role="group" aria-label="Graph of the steps" {
            svg width=(width) height=(height) {
                @for depth in 1..layers.len() { path d=(edges(depth, &layers[depth - 1], &layers[depth])) {} }
                @for (depth, layer) in layers.iter().enumerate() {
                    @for slot in layer.iter().filter(|slot| !slot.is_lane) {
                        (node(&nodes[slot.node], left_of(depth), slot.center - NODE_HEIGHT / 2))
                    }
                }
            }
        }
    }
}

fn node(node: &GraphNode<'_>, left: usize, top: usize) -> Markup {
    let shape = html! {
        g class=(node.class) transform={ "translate(" (left) " " (top) ")" } {
            title { (node.name) ": " (node.caption) @for line in &node.details { "\n" (line) } }
            rect width=(NODE_WIDTH) height=(NODE_HEIGHT) rx="7" {}
            text x="10" y="19" { (abbreviate(node.name, LINE_CHARS[0])) }
            text.caption x="10" y="36" { (abbreviate(&node.caption, LINE_CHARS[1])) }
        }
    };
    html! { @if let Some(link) = &node.link { a href=(link) { (shape) } } @else { (shape) } }
}
