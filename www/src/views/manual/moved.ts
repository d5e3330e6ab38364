// The pages of the manual that were renamed or merged. Links to their former names keep working.

/**
 * Maps a former page to the current one. A name is the file's path without ".md". A target may end with "#section",
 * which is shown unless the link names a section that the current page has.
 */
export const MOVED: Readonly<Record<string, string>> = {
  "docs/clients/from-kafkajs": "docs/clients/from-other-clients#kafkajs",
  "docs/clients/from-mqtt": "docs/clients/from-other-clients#mqttjs",
  "docs/clients/from-nats": "docs/clients/from-other-clients#natsjs",
  "docs/clients/from-rocketmq-client-nodejs": "docs/clients/from-other-clients#rocketmq-client-nodejs",
  "docs/clients/react": "docs/clients/javascript#react",
  "docs/clients/testing": "docs/clients/javascript-brokers#a-broker-in-a-test",
  "docs/operate/change-the-center": "docs/operate/bridge#changing-the-center",
  "docs/operate/checklist": "docs/operate/production#checklist",
  "docs/operate/front-door": "docs/operate/deploy#front-door",
  "docs/operate/gateway": "docs/operate/security#browser-access",
  "docs/operate/remove-a-broker": "docs/operate/grow#drain-a-group",
  "docs/reference/administration": "docs/operate/administration",
  "docs/reference/clusters": "docs/operate/clusters",
  "docs/reference/grpc": "docs/clients/grpc",
  "docs/reference/lite-topics": "docs/concepts/lite-topics",
  "docs/reference/migrate": "docs/operate/migrate-from-apache#copy-with-skylark-migrate",
  "docs/reference/rust": "docs/clients/rust",
  "docs/reference/tokens": "docs/operate/tokens",
};
