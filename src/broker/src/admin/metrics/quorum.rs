//! The metadata, as this process of the quorum sees it.

use strandline_quorum::Quorum;

use super::page::Page;

pub(super) fn render(page: &mut Page, quorum: &Quorum) {
    let image = quorum.image();
    let partitions = image.topics().flat_map(|t| t.partitions.values());
    let offline = partitions.filter(|p| p.leader.is_none()).count();
    let live = image.live_brokers().count();

    let name = "strandline_metadata_applied_index";
    let help = "Index of the last change of the metadata that this process has applied.";
    page.gauge(name, help).set(image.applied_index);

    let name = "kafka_controller_kafkacontroller_activecontrollercount";
    let help = "1 on the active controller, while a majority of the voters responds to it.";
    page.gauge(name, help)
        .set(usize::from(quorum.is_active_controller()));

    let name = "kafka_controller_kafkacontroller_activebrokercount";
    let help = "Brokers that are registered and not fenced.";
    page.gauge(name, help).set(live);

    let name = "kafka_controller_kafkacontroller_fencedbrokercount";
    let help = "Brokers that are registered and fenced.";
    page.gauge(name, help).set(image.brokers.len() - live);

    let name = "kafka_controller_kafkacontroller_offlinepartitionscount";
    let help = "Partitions without a leader.";
    page.gauge(name, help).set(offline);

    let name = "strandline_quorum_voter_reachable";
    let help = "1 if this process has a connection to the voter, for each voter but itself.";
    let family = page.gauge(name, help);
    for voter in quorum.voter_connections() {
        let id = voter.node_id.to_string();
        family.sample(&[("voter", &id)], u8::from(voter.failure.is_none()));
    }
}
