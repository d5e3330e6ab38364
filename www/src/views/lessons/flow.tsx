// The picture of RocketMQ's four roles and the five requests between them.

import type { JSX } from "solid-js";
import { Diagram } from "../../ui/diagram/index.tsx";
import { rolesModel } from "../../ui/diagram/roles.ts";
import { s } from "./strings.ts";

export function FlowDiagram(): JSX.Element {
  return <Diagram model={rolesModel()} label={s().flow.description} testid="flow" isPicture />;
}
