//! Parses per-collection settings from their human-readable form.

use quorate_meta::plan::property::Property;
use quorate_rpc::proto::milvus::common::KeyValuePair;

use super::parse::amount;

/// Converts each value to the form that the DataCoord expects: an integer in the setting's unit.
///
/// # Errors
/// A key is not a collection property, or its value is invalid.
pub(crate) fn normalize_properties(pairs: &mut [KeyValuePair]) -> Result<(), String> {
    for pair in pairs {
        let value = number(&pair.key, &pair.value)?;
        pair.value = value.to_string();
    }
    Ok(())
}

fn number(name: &str, text: &str) -> Result<u64, String> {
    let property = Property::named(name)?;
    let value = amount(text, property.unit, &property.range);
    value.map_err(|problem| format!("{name}: {problem}"))
}

#[cfg(test)]
mod tests {
    use quorate_meta::plan::PlanPolicy;
    use quorate_meta::plan::expiry::TTL;
    use quorate_meta::plan::property::PROPERTIES;

    use super::*;

    #[test]
    fn what_is_shown_of_a_setting_is_read_as_the_same() {
        for property in PROPERTIES {
            let default = property.of(&PlanPolicy::default());
            for value in [default.unwrap_or(7), *property.range.end()] {
                let shown = property.unit.show(value);
                assert_eq!(
                    number(property.name, &shown),
                    Ok(value),
                    "{}",
                    property.name
                );
            }
        }
    }

    #[test]
    fn a_life_is_told_in_seconds_or_with_a_unit() {
        for (text, seconds) in [("90", 90), ("1h", 3600), ("0", 0), ("-1", 0), ("1500ms", 7)] {
            let read = number(TTL, text).unwrap_or(7);
            assert_eq!(read, seconds, "{text}");
        }
    }

    #[test]
    fn a_setting_of_the_cluster_is_none_of_a_collection() {
        let refused = number("dataCoord.gc.interval", "5")
            .err()
            .unwrap_or_default();
        assert!(refused.contains(TTL), "{refused}");
        let refused = number("dataCoord.segment.maxSize", "many").err();
        assert!(refused.is_some_and(|refused| refused.starts_with("dataCoord.segment.maxSize: ")));
    }
}
