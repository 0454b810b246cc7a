//! Rejects the start of a broker without tiered storage while topics use it. Such a broker could
//! neither read remote records nor upload segments.

use strandline_metadata::ClusterImage;

/// Largest number of topics that an error names; a cluster may have thousands.
const NAMED: usize = 10;

/// Kafka's error for a start with `remote.log.storage.system.enable=false`, if a topic has
/// `remote.storage.enable` or still has remote segments.
pub(crate) fn start_error(image: &ClusterImage) -> Option<String> {
    let tiered = image.topics().filter(|topic| {
        let mut logs = image
            .remote_logs()
            .filter(|(id, _)| id.topic_id == topic.id);
        image.is_tiered(topic.id) || logs.any(|(_, log)| log.segments().next().is_some())
    });
    let names: Vec<String> = tiered.map(|topic| topic.name.to_string()).collect();
    if names.is_empty() {
        return None;
    }
    let shown = names.iter().take(NAMED).map(String::as_str);
    let mut shown = shown.collect::<Vec<_>>().join(", ");
    if names.len() > NAMED {
        shown = format!("{shown} and {} more", names.len() - NAMED);
    }
    Some(format!(
        "You have to delete all topics with the property remote.storage.enable=true before disabling tiered storage \
         cluster-wide. List of topics to delete: {shown}"
    ))
}
