//! `quorate search`: nearest neighbours from the index files in the object store, and how many of
//! the true ones were found.
//!
//! The segments and index files are those the coordinator names; rows that are deleted or have expired do not count. A
//! segment without an index file is searched row by row, and the answer says so. With a filter, segments whose column
//! statistics or index files exclude a match are not read.

mod filter;
mod listed;
mod neighbours;
mod rows;
mod skip;

use std::collections::BTreeMap;
use std::path::PathBuf;

use quorate_binlog::{ColumnData, Field, IndexPath};
use quorate_index::params::supported;
use quorate_index::{Distance, K_MAX, Metric, Vectors};
use quorate_ingest::CollectionSnapshot;
use quorate_rpc::proto::milvus::index::{
    DescribeIndexRequest, GetIndexInfoRequest, IndexFilePathInfo, IndexInfo,
};
use quorate_rpc::status::reply_to_result;
use quorate_rpc::{Client, ClientError, Retry};
use serde::Serialize;

use super::index::{is_absent, usual_metric};
use super::{collection_error, data_coord};
use crate::answer::{CommandAnswer, OutputFormat, TableColumn, format_pairs, format_table};
use crate::context::Context;
use crate::error::CliError;
use filter::Filter;
use listed::ScalarIndexes;
use neighbours::Found;

/// Neighbours of a query named in a table.
const NAMED_MAX: usize = 5;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of the collection
    #[arg(long)]
    collection: String,
    /// Parquet file with the vectors to search for, in a column that has the name of the field
    #[arg(long, value_name = "FILE")]
    query: PathBuf,
    /// How many neighbours to find for each vector
    #[arg(long, default_value_t = 10, value_name = "K",
          value_parser = clap::value_parser!(u32).range(1..=K_MAX as i64))]
    top: u32,
    /// How many vectors to take from the beginning of the file
    #[arg(long, default_value_t = 10, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    queries: u32,
    /// How many candidates an HNSW index looks at. More of them find more of the true neighbours, and take longer
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    ef: u32,
    /// Search only rows that match, for example 'age >= 18 and city in ["Bern", "Basel"]'
    #[arg(long, value_name = "FILTER")]
    filter: Option<String>,
    /// Name of the vector field. Default: the first one with an index, or else the first one
    #[arg(long)]
    field: Option<String>,
    /// How distances between vectors are measured: L2, IP or COSINE; for vectors of bits HAMMING or JACCARD
    ///
    /// A search with an index always uses the metric of the index. So this option counts only with --brute-force, or
    /// if the field has no index; its default is then L2, or HAMMING for vectors of bits.
    #[arg(long)]
    metric: Option<String>,
    /// Compare with every row, without an index
    #[arg(long)]
    brute_force: bool,
    /// Also compare with every row, and say what part of the true neighbours the index found. Always on with -o table
    #[arg(long)]
    recall: bool,
    /// Object store, if it is not the one that the cluster names: a path, file:///path or s3://bucket/prefix
    #[arg(long, env = "QUORATE_OBJECT_STORE", value_name = "URL")]
    object_store: Option<String>,
}

#[derive(Debug, Serialize)]
struct SearchView {
    field: String,
    metric: &'static str,
    /// Where the metric comes from: `index`, `option`, or `default`.
    metric_from: &'static str,
    top: u32,
    /// As it was given; null without one.
    filter: Option<String>,
    /// Searched by their index files.
    segments_indexed: usize,
    /// Searched row by row: they have no index file, few of their rows match the filter, or it was asked for.
    segments_compared: usize,
    /// Not read, because their column statistics or index files say that no row matches the filter.
    segments_skipped: usize,
    rows: u64,
    /// Deleted or expired.
    rows_deleted: u64,
    /// Rows that were read and do not match the filter.
    rows_filtered: u64,
    /// Rows of the segments that were not read.
    rows_skipped: u64,
    /// Of the rows compared, those whose vectors have no distance to others: no search finds them.
    rows_passed_over: u64,
    /// Part of the true neighbours that was found, from 0 to 1; null when not asked for.
    recall: Option<f64>,
    queries: Vec<QueryView>,
}

#[derive(Debug, Serialize)]
struct QueryView {
    key: String,
    recall: Option<f64>,
    neighbours: Vec<NeighbourView>,
}

#[derive(Debug, Serialize)]
struct NeighbourView {
    key: String,
    segment: i64,
    distance: f32,
}

/// What is searched, and how.
struct Plan {
    field: Field,
    metric: Metric,
    metric_from: MetricFrom,
    /// Index files by segment.
    indexes: BTreeMap<i64, IndexPath>,
    /// Index files over other fields, by which a filter finds rows.
    scalars: ScalarIndexes,
}

/// Where the metric comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MetricFrom {
    Index,
    Option,
    Default,
}

impl MetricFrom {
    fn name(self) -> &'static str {
        match self {
            Self::Index => "index",
            Self::Option => "option",
            Self::Default => "default",
        }
    }
}

pub(crate) async fn run(
    context: &Context,
    args: Args,
    output: OutputFormat,
) -> Result<CommandAnswer, CliError> {
    let client = context.client()?;
    let view = CollectionSnapshot::fetch(&client, &args.collection)
        .await
        .map_err(collection_error)?;
    let filter = args.filter.as_deref();
    let filter = filter.map(|text| Filter::parse(text, view.schema()));
    let filter = filter.transpose();
    let filter = filter.map_err(|wrong| CliError::usage(wrong.to_string()))?;
    let store = super::store::find_object_store(&client, args.object_store.as_deref()).await?;
    let store = quorate_ingest::open_cluster_store(&client, &store).await;
    let store = store.map_err(CliError::failed)?;
    let mut plan = plan(&client, &view, &args).await?;
    if args.brute_force {
        plan.indexes.clear();
        plan.scalars.clear();
    }
    let file = args.query.as_path();
    let (keys, queries) = quorate_ingest::file_vectors(file, &plan.field, args.queries.into())
        .await
        .map_err(CliError::failed)?;
    if keys.is_empty() {
        return Err(CliError::failed(anyhow::anyhow!(
            "{} has no rows to look for",
            file.display()
        )));
    }
    let queries = vectors_of(&plan.field, queries)?;
    for (row, (key, vector)) in keys.iter().zip(queries.iter()).enumerate() {
        plan.metric.check(vector).map_err(|wrong| {
            let file = file.display();
            CliError::failed(anyhow::anyhow!(
                "{file}, row {} (counted from 1): key {key} {wrong}",
                row + 1
            ))
        })?;
    }
    let recall = args.recall || output == OutputFormat::Table;
    let search = neighbours::VectorSearch {
        field: &plan.field,
        metric: plan.metric,
        indexes: &plan.indexes,
        scalars: &plan.scalars,
        k: args.top as usize,
        ef: args.ef as usize,
        recall,
        filter: filter.as_ref(),
    };
    let found = neighbours::search(&store, &view, &search, queries).await?;
    let mut view = view_of(&plan, args.top, &keys, found);
    view.filter = args.filter;
    let text = text_of(&view);
    CommandAnswer::new(&view, text)
}

/// The vectors of a column, which is one of a vector field.
fn vectors_of(field: &Field, column: ColumnData) -> Result<Vectors, CliError> {
    Vectors::of(column).ok_or_else(|| {
        let (name, kind) = (&field.name, field.kind.name());
        CliError::failed(anyhow::anyhow!(
            "field {name} of type {kind} has no vectors"
        ))
    })
}

/// Which field to search, how its distances are measured, and the index files over it.
async fn plan(client: &Client, view: &CollectionSnapshot, args: &Args) -> Result<Plan, CliError> {
    let declared = indexes(client, view).await?;
    let fields = view.schema().fields().iter();
    let mut vectors = fields.filter(|field| field.kind.is_vector());
    let indexed = |field: &&Field| declared.iter().any(|index| index.field_id == field.id);
    let field = match &args.field {
        Some(name) => vectors.find(|field| field.name == *name),
        None => vectors.clone().find(indexed).or_else(|| vectors.next()),
    };
    let field = field.cloned().ok_or_else(|| {
        let asked = args.field.as_deref().unwrap_or("at all");
        CliError::failed(anyhow::anyhow!(
            "collection {} has no field {asked} of vectors",
            args.collection
        ))
    })?;
    let asked = args.metric.as_deref().map(metric_of).transpose()?;
    let index = declared.iter().find(|index| index.field_id == field.id);
    let stated = index
        .into_iter()
        .flat_map(|index| &index.index_params)
        .find(|pair| pair.key == "metric_type")
        .map(|pair| metric_of(&pair.value))
        .transpose()?;
    // An index that names no metric has the first supported one.
    let first = || index.and(supported(field.kind).ok()?.metrics.first().copied());
    let of_index = stated.or_else(first);
    // Index files can be searched by their own metric only.
    let (metric, metric_from) = match (asked, of_index) {
        (Some(asked), None) => (asked, MetricFrom::Option),
        (Some(asked), Some(_)) if args.brute_force => (asked, MetricFrom::Option),
        (_, Some(own)) => (own, MetricFrom::Index),
        (None, None) => (
            usual_metric(field.kind).unwrap_or(Metric::L2),
            MetricFrom::Default,
        ),
    };
    let (mut indexes, mut scalars) = (BTreeMap::new(), ScalarIndexes::new());
    if !declared.is_empty() {
        for info in index_infos(client, view).await? {
            // An index without files leaves the vectors as they are; rows are compared.
            let Some(path) = info.index_file_paths.first() else {
                continue;
            };
            let path = IndexPath::parse(path).map_err(CliError::failed)?;
            if info.field_id == field.id {
                indexes.insert(info.segment_id, path);
            } else {
                scalars.insert((info.segment_id, info.field_id), path);
            }
        }
    }
    Ok(Plan {
        field,
        metric,
        metric_from,
        indexes,
        scalars,
    })
}

fn metric_of(name: &str) -> Result<Metric, CliError> {
    Metric::from_name(name).ok_or_else(|| {
        let known = Metric::ALL.map(Metric::name).join(", ");
        CliError::usage(format!("there is no metric {name}; there are {known}"))
    })
}

/// The indexes of a collection, built or not.
async fn indexes(client: &Client, view: &CollectionSnapshot) -> Result<Vec<IndexInfo>, CliError> {
    let collection_id = view.collection().id;
    let reply = client
        .call(Retry::Idempotent, |leader| async move {
            let request = DescribeIndexRequest {
                collection_id,
                ..Default::default()
            };
            reply_to_result(data_coord(leader).describe_index(request).await?)
        })
        .await;
    or_none(reply.map(|reply| reply.index_infos))
}

/// Complete index files of the segments of a view.
async fn index_infos(
    client: &Client,
    view: &CollectionSnapshot,
) -> Result<Vec<IndexFilePathInfo>, CliError> {
    let request = GetIndexInfoRequest {
        collection_id: view.collection().id,
        segment_i_ds: view.segments().iter().map(|segment| segment.id).collect(),
        ..Default::default()
    };
    let reply = client
        .call(Retry::Idempotent, |leader| {
            let request = request.clone();
            async move { reply_to_result(data_coord(leader).get_index_infos(request).await?) }
        })
        .await;
    or_none(reply.map(|reply| {
        let segments = reply.segment_info.into_values();
        let indexed = segments.filter(|segment| segment.enable_index);
        indexed.flat_map(|segment| segment.index_infos).collect()
    }))
}

/// A refusal because there is no index is an empty list.
fn or_none<T>(reply: Result<Vec<T>, ClientError>) -> Result<Vec<T>, CliError> {
    match reply {
        Err(error) if is_absent(&error) => Ok(Vec::new()),
        reply => Ok(reply?),
    }
}

fn view_of(plan: &Plan, top: u32, keys: &[quorate_ingest::Key], found: Found) -> SearchView {
    let recalls: Vec<f64> = found
        .queries
        .iter()
        .filter_map(|query| query.recall)
        .collect();
    let recall = (!recalls.is_empty()).then(|| recalls.iter().sum::<f64>() / recalls.len() as f64);
    let text = super::verify::key_text;
    SearchView {
        field: plan.field.name.clone(),
        metric: plan.metric.name(),
        metric_from: plan.metric_from.name(),
        top,
        filter: None,
        segments_indexed: found.segments_indexed,
        segments_compared: found.segments_compared,
        segments_skipped: found.segments_skipped,
        rows: found.rows,
        rows_deleted: found.rows_deleted,
        rows_filtered: found.rows_filtered,
        rows_skipped: found.rows_skipped,
        rows_passed_over: found.rows_passed_over,
        recall,
        queries: keys
            .iter()
            .zip(found.queries)
            .map(|(key, query)| QueryView {
                key: text(key),
                recall: query.recall,
                neighbours: query
                    .neighbours
                    .iter()
                    .map(|neighbour| NeighbourView {
                        key: text(&neighbour.key),
                        segment: neighbour.segment,
                        distance: neighbour.distance,
                    })
                    .collect(),
            })
            .collect(),
    }
}

fn text_of(view: &SearchView) -> String {
    let recall = format!("recall@{}", view.top);
    let columns = [
        TableColumn::Text("query"),
        TableColumn::Text("nearest (distance)"),
        TableColumn::Number("recall"),
    ];
    let rows = view.queries.iter().map(|query| {
        let mut nearest: Vec<String> = query
            .neighbours
            .iter()
            .take(NAMED_MAX)
            .map(|neighbour| format!("{} ({:.4})", neighbour.key, neighbour.distance))
            .collect();
        if query.neighbours.len() > NAMED_MAX {
            nearest.push("…".to_owned());
        }
        vec![
            query.key.clone(),
            nearest.join("  "),
            query
                .recall
                .map_or(String::new(), |recall| format!("{recall:.2}")),
        ]
    });
    let compared = match view.segments_compared {
        0 => String::new(),
        // With a filter, there may be an index file that is of no use.
        count if view.filter.is_some() => format!(", {count} row by row"),
        count => format!(", {count} without an index file, row by row"),
    };
    let skipped = match view.segments_skipped {
        0 => String::new(),
        count => format!(", {count} not read: their statistics or indexes exclude a match"),
    };
    let others = match view.rows_filtered + view.rows_skipped {
        0 => String::new(),
        count => format!(", {count} do not match"),
    };
    let why = match view.metric_from {
        "default" => " (no index says which; choose with --metric)",
        _ => "",
    };
    let mut summary = vec![
        ("field", format!("{}, {}{why}", view.field, view.metric)),
        (
            "segments",
            format!(
                "{} by their index files{compared}{skipped}",
                view.segments_indexed
            ),
        ),
        (
            "rows",
            format!(
                "{}, {} more are deleted or expired{others}",
                view.rows, view.rows_deleted
            ),
        ),
    ];
    if view.rows_passed_over > 0 {
        summary.push((
            "passed over",
            format!(
                "{} rows whose vectors cannot be compared (not finite, too long, by COSINE of length zero, or by \
                 JACCARD without any bit)",
                view.rows_passed_over
            ),
        ));
    }
    if let Some(value) = view.recall {
        summary.push((
            recall.as_str(),
            format!("{value:.4} of what every row compared gives"),
        ));
    }
    format!(
        "{}\n\n{}",
        format_table(&columns, rows),
        format_pairs(summary)
    )
}
