//! `quorate search`: finds nearest neighbours with the index files in the object store, and measures recall.
//!
//! The coordinator supplies the segments and index files; deleted and expired rows are excluded. A segment without an
//! index file is scanned in full, and the output says so. With a filter, segments whose column statistics or index
//! files exclude a match are skipped.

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
use quorate_rpc::{Client, ClientError};
use serde::Serialize;

use super::collection_error;
use super::index::{is_absent, usual_metric};
use crate::answer::{CommandOutput, OutputFormat, TableColumn, format_pairs, format_table};
use crate::context::Context;
use crate::error::CliError;
use filter::Filter;
use listed::ScalarIndexes;
use neighbours::Found;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Collection name
    #[arg(long)]
    collection: String,
    /// Parquet file of query vectors, in a column named after the field
    #[arg(long, value_name = "FILE")]
    query: PathBuf,
    /// Number of neighbours to return for each query
    #[arg(long, default_value_t = 10, value_name = "K",
          value_parser = clap::value_parser!(u32).range(1..=K_MAX as i64))]
    top: u32,
    /// Number of query vectors to read from the start of the file
    #[arg(long, default_value_t = 10, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    queries: u32,
    /// Size of the HNSW candidate list; larger values improve recall and take longer
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    ef: u32,
    /// Search only rows that match, for example 'age >= 18 and city in ["Bern", "Basel"]'
    #[arg(long, value_name = "FILTER")]
    filter: Option<String>,
    /// Vector field to search. Default: the first indexed vector field, or else the first vector field
    #[arg(long)]
    field: Option<String>,
    /// Distance metric: L2, IP or COSINE; for binary vectors, HAMMING or JACCARD
    ///
    /// An index search always uses the index's metric, so this option applies only with --brute-force or to a field
    /// without an index. The default is then L2, or HAMMING for binary vectors.
    #[arg(long)]
    metric: Option<String>,
    /// Scan every row instead of using an index
    #[arg(long)]
    brute_force: bool,
    /// Also run an exact search, and report the index's recall. Always enabled with -o table
    #[arg(long)]
    recall: bool,
    /// Object store to use instead of the cluster's: a path, or s3://, az:// or gs://bucket/prefix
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
) -> Result<CommandOutput, CliError> {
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
            "{} contains no query vectors",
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
    CommandOutput::new(&view, text)
}

/// The vectors of a column, which is one of a vector field.
fn vectors_of(field: &Field, column: ColumnData) -> Result<Vectors, CliError> {
    Vectors::of(column).ok_or_else(|| {
        let (name, kind) = (&field.name, field.kind.name());
        CliError::failed(anyhow::anyhow!(
            "field {name} of type {kind} is not a vector field"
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
        let asked = args.field.as_deref().unwrap_or("to search");
        CliError::failed(anyhow::anyhow!(
            "collection {} has no vector field {asked}",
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
        CliError::usage(format!("unknown metric {name}; expected one of {known}"))
    })
}

/// The indexes of a collection, built or not.
async fn indexes(client: &Client, view: &CollectionSnapshot) -> Result<Vec<IndexInfo>, CliError> {
    let collection_id = view.collection().id;
    let reply = client
        .describe_index(DescribeIndexRequest {
            collection_id,
            ..Default::default()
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
    let reply = client.get_index_infos(request).await;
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

/// One table row per neighbour, with the query's recall in the first. A query without neighbours gets one row.
fn rows_of(query: &QueryView) -> Vec<Vec<String>> {
    let mut recall = query.recall.map(|recall| format!("{recall:.2}"));
    let mut row = |rank: String, key: String, distance: String| {
        vec![
            query.key.clone(),
            rank,
            key,
            distance,
            recall.take().unwrap_or_default(),
        ]
    };
    if query.neighbours.is_empty() {
        return vec![row("-".to_owned(), "-".to_owned(), "-".to_owned())];
    }
    let mut rows = Vec::new();
    for (index, neighbour) in query.neighbours.iter().enumerate() {
        let distance = format!("{:.4}", neighbour.distance);
        rows.push(row(
            (index + 1).to_string(),
            neighbour.key.clone(),
            distance,
        ));
    }
    rows
}

fn text_of(view: &SearchView) -> String {
    let recall = format!("recall@{}", view.top);
    let columns = [
        TableColumn::Text("query"),
        TableColumn::Number("rank"),
        TableColumn::Text("key"),
        TableColumn::Number("distance"),
        TableColumn::Number("recall"),
    ];
    let rows = view.queries.iter().flat_map(rows_of);
    let compared = match view.segments_compared {
        0 => String::new(),
        // With a filter, there may be an index file that is of no use.
        count if view.filter.is_some() => format!(", {count} by full scan"),
        count => format!(", {count} by full scan (no index file)"),
    };
    let skipped = match view.segments_skipped {
        0 => String::new(),
        count => format!(", {count} skipped: their statistics or indexes exclude a match"),
    };
    let others = match view.rows_filtered + view.rows_skipped {
        0 => String::new(),
        count => format!(", {count} do not match"),
    };
    let why = match view.metric_from {
        "default" => " (default without an index; change it with --metric)",
        _ => "",
    };
    let mut summary = vec![
        ("field", format!("{}, {}{why}", view.field, view.metric)),
        (
            "segments",
            format!("{} by index{compared}{skipped}", view.segments_indexed),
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
            "ignored",
            format!(
                "{} rows with invalid vectors (not finite, norm too large, zero norm with COSINE, or no bits \
                 set with JACCARD)",
                view.rows_passed_over
            ),
        ));
    }
    if let Some(value) = view.recall {
        summary.push((
            recall.as_str(),
            format!("{value:.4} compared with an exact search"),
        ));
    }
    format!(
        "{}\n\n{}",
        format_table(&columns, rows),
        format_pairs(summary)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_neighbour_has_a_row() {
        let neighbours = (0..10).map(|number| NeighbourView {
            key: format!("key-{number}"),
            segment: 1,
            distance: 0.5,
        });
        let mut query = QueryView {
            key: "q".to_owned(),
            recall: Some(1.0),
            neighbours: neighbours.collect(),
        };
        let rows = rows_of(&query);
        assert_eq!(rows.len(), 10);
        assert_eq!(rows[0], ["q", "1", "key-0", "0.5000", "1.00"]);
        assert_eq!(rows[9], ["q", "10", "key-9", "0.5000", ""]);
        query.neighbours.clear();
        assert_eq!(rows_of(&query).len(), 1);
    }
}
