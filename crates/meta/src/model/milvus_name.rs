//! The names of Milvus's collections. Milvus allows no dot in a name, so `DATABASE.NAME` is unambiguous.

use crate::pb::MilvusCollection;

/// The database that every Milvus has. It is left out of names.
pub const DEFAULT_DATABASE: &str = "default";

impl MilvusCollection {
    /// The name that Quorate shows.
    pub fn qualified_name(&self) -> String {
        match &*self.database {
            DEFAULT_DATABASE => self.name.clone(),
            database => format!("{database}.{}", self.name),
        }
    }

    /// Whether this is its name or one of its aliases, with or without the default database.
    pub fn is_called(&self, name: &str) -> bool {
        let (database, name) = name.split_once('.').unwrap_or((DEFAULT_DATABASE, name));
        self.database == database
            && (self.name == name || self.aliases.iter().any(|alias| alias == name))
    }
}
