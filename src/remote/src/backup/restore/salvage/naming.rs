//! Chooses the name of each salvaged topic: the operator's, else the recorded one, else the id.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use strandline_types::{TopicId, is_internal_topic, parse_base64_id, validate_topic_name};
use uuid::Uuid;

use super::{SalvageError, SalvagedTopic};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum NameSource {
    Operator,
    Bucket,
    #[default]
    Id,
}

/// Each of `given` is `ID=NAME`, with the id as in the bucket's keys or as Kafka's tools print it.
pub fn choose_names(
    topics: &mut BTreeMap<TopicId, SalvagedTopic>,
    given: &[String],
) -> Result<(), SalvageError> {
    // An id is always free as the name of its own topic.
    let mut taken: BTreeSet<String> = topics.keys().map(TopicId::to_string).collect();
    // Periods and underscores collide in the names of metrics.
    let mut take = |id: TopicId, name: &str| {
        name == id.to_string() || !is_internal_topic(name) && taken.insert(name.replace('.', "_"))
    };
    for given in given {
        let invalid = |reason: &str| SalvageError::Name {
            given: given.clone(),
            reason: reason.to_owned(),
        };
        let (id, name) = given
            .split_once('=')
            .ok_or_else(|| invalid("not ID=NAME"))?;
        let name = name.trim();
        let uuid = Uuid::try_parse(id.trim()).ok();
        let id = uuid.or_else(|| parse_base64_id(id.trim())).map(TopicId);
        let found = id.and_then(|id| Some((id, topics.get_mut(&id)?)));
        let (id, topic) = found.ok_or_else(|| {
            invalid("the bucket has no topic with this id; --dry-run lists the ids")
        })?;
        validate_topic_name(name).map_err(|error| invalid(&error.to_string()))?;
        if topic.name_source == NameSource::Operator {
            return Err(invalid("the id is given twice"));
        } else if !take(id, name) {
            let reason = "the name is, or collides with, that of another topic";
            return Err(invalid(reason));
        }
        (topic.name, topic.name_source) = (name.to_owned(), NameSource::Operator);
    }
    // A deleted topic may have left objects. Its successor gets the name.
    let mut others = Vec::from_iter(topics);
    others.retain(|(_, topic)| topic.name_source != NameSource::Operator);
    others.sort_by_key(|(_, topic)| Reverse(topic.named_at));
    for (id, topic) in others {
        (topic.name, topic.name_source) = match topic.recorded_name.clone() {
            Some(name) if validate_topic_name(&name).is_ok() && take(*id, &name) => {
                (name, NameSource::Bucket)
            }
            _ => (id.to_string(), NameSource::Id),
        };
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "00000000000000000000000000000001";

    /// Later topics have later uploads.
    fn names(recorded: &[Option<&str>], given: &[&str]) -> Result<Vec<String>, SalvageError> {
        let topics = recorded.iter().zip(1u64..).map(|(name, number)| {
            let topic = SalvagedTopic {
                recorded_name: name.map(str::to_owned),
                named_at: (number, 0),
                ..SalvagedTopic::default()
            };
            (TopicId(Uuid::from_u128(number.into())), topic)
        });
        let mut topics = topics.collect();
        choose_names(
            &mut topics,
            &given
                .iter()
                .map(|text| text.replace("ONE", ONE))
                .collect::<Vec<_>>(),
        )?;
        Ok(topics.into_values().map(|topic| topic.name).collect())
    }

    #[test]
    fn a_name_goes_to_the_operators_choice_and_then_to_the_newest_topic() {
        assert_eq!(
            names(&[Some("a.b"), Some("a_b")], &[]).unwrap(),
            [ONE, "a_b"]
        );
        assert_eq!(names(&[Some("../a"), Some("b")], &[]).unwrap(), [ONE, "b"]);
        assert_eq!(
            names(&[None], &["AAAAAAAAAAAAAAAAAAAAAQ=a"]).unwrap(),
            ["a"]
        );
        assert_eq!(
            names(&[None, Some("a")], &["ONE=a"]).unwrap(),
            ["a", &ONE.replace('1', "2")]
        );
    }

    #[test]
    fn a_wrong_name_is_an_error() {
        for (given, reason) in [
            (&["a"][..], "not ID=NAME"),
            (&["a=ONE"], "no topic with this id"),
            (&["ONE=a b"], "a b"),
            (&["ONE=__consumer_offsets"], "another topic"),
            (&["ONE=a", "ONE=b"], "given twice"),
            (&["ONE=a", "AAAAAAAAAAAAAAAAAAAAAg=a"], "another topic"),
        ] {
            let error = names(&[None, None], given).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
