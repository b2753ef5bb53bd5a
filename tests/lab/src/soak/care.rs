//! Rarer operations on collections: clusterings, changes of their settings, and searches with a filter. None of them
//! changes a row.

use std::ops::Range;

use anyhow::Result;
use quorate_local_cluster::source::Slice;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::Value;

use super::actions::{SoakCollection, pause};

/// Pause between two of these, ms.
const PAUSE_MS: Range<u64> = 2_000..8_000;
/// Settings that a collection can have. The last one is a lifetime that no row reaches.
const SETTINGS: [(&str, &str); 5] = [
    ("dataCoord.segment.maxRows", "150"),
    ("dataCoord.segment.maxRows", "600"),
    ("dataCoord.flush.maxIdleDuration", "5s"),
    ("quorate.compaction.minBenefit", "0.2"),
    ("collection.ttl.seconds", "8640000"),
];
/// Primary keys that a filter lets through, at most.
const MATCHES: i64 = 30;
/// Neighbours asked for: more than match.
const TOP: &str = "100";

impl SoakCollection {
    /// Runs until the random part ends.
    pub(super) async fn care(self, mut rng: StdRng) -> Result<()> {
        while self.shared.pause(pause(&mut rng, PAUSE_MS)).await {
            let name = self.collection();
            let (key, value) = SETTINGS[rng.random_range(0..SETTINGS.len())];
            match rng.random_range(0..100) {
                0..25 => {
                    let order = ["compact", "--clustering", "--collection", &name];
                    self.order("clusterings ordered", &order).await;
                }
                25..45 => {
                    let setting = format!("{key}={value}");
                    let order = ["collections", "set", &name, &setting];
                    self.order("settings of collections set", &order).await;
                }
                45..60 => {
                    let order = ["collections", "unset", &name, key];
                    self.order("settings of collections unset", &order).await;
                }
                _ => self.search(&mut rng, &name).await?,
            }
        }
        Ok(())
    }

    /// Searches with a filter that few rows match. All of them must be found, and no others.
    async fn search(&self, rng: &mut StdRng, collection: &str) -> Result<()> {
        let (from, any) = (rng.random_range(0..1 << 20), rng.random_range(0..1 << 20));
        let first = self
            .shared
            .with_model(|model| model.id_of_any(collection, any));
        let Some(first) = first else { return Ok(()) };
        let wanted = first..first + MATCHES;
        let cut = self.source.lock().await.cut(from, 1)?;
        let query = Slice::of(cut).await?;
        let file = query.file.display().to_string();
        let filter = format!("id >= {} and id < {}", wanted.start, wanted.end);
        let search = [
            "search",
            "--collection",
            collection,
            "--query",
            &file,
            "--filter",
            &filter,
            "--top",
            TOP,
            "--object-store",
            &self.object_store.url,
        ];
        let since = self.shared.with_model(|model| model.moment());
        let answer = self.readers.ask(&search).await;
        // The collection was dropped or an object was collected meanwhile, or nobody answered.
        let Some(found) = answer.ok().and_then(|answer| found(&answer.json)) else {
            self.shared.count("searches that came to nothing", 1);
            return Ok(());
        };
        let wrong = self.shared.with_model(|model| {
            let until = model.moment();
            model.judge_matching(collection, (since, until), &wanted, &found)
        });
        self.shared.count("searches with a filter", 1);
        for problem in wrong {
            self.shared
                .violation(format!("{collection}, searched with {filter}: {problem}"));
        }
        Ok(())
    }
}

/// The primary keys that a search found for its only query.
fn found(answer: &Value) -> Option<Vec<i64>> {
    let neighbours = answer["queries"][0]["neighbours"].as_array()?;
    let keys = neighbours
        .iter()
        .map(|row| row["key"].as_str()?.parse().ok());
    keys.collect()
}
