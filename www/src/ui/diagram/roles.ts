// A static model of RocketMQ's four roles and the five requests between them.

import { type DiagramModel, type DiagramNode, namesrvLinks, type Site, type Zone } from "./model.ts";
import { diagramText } from "./strings.ts";

const NAMES = { namesrv: "NameServer", producer: "Producer", broker: "Broker", consumer: "Consumer" } as const;

export function rolesModel(): DiagramModel {
  const zone = (kind: keyof typeof NAMES): Zone => {
    const node: DiagramNode = { id: kind, kind, name: NAMES[kind], note: diagramText().duties[kind], health: "up" };
    return { id: `${kind}s`, nodes: [node] };
  };
  const site: Site = {
    id: "roles",
    namesrvs: zone("namesrv"),
    sources: [zone("producer")],
    brokers: { id: "brokers" },
    sets: [{ ...zone("broker"), id: "set" }],
    sinks: [zone("consumer")],
  };
  return {
    sites: [site],
    links: [
      ...namesrvLinks(site),
      { from: "producer", to: "broker", kind: "send" },
      { from: "broker", to: "consumer", kind: "deliver" },
    ],
  };
}
