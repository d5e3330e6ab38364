// A picture of the four roles, shown until the simulator has downloaded.

import type { JSX } from "solid-js";
import { Diagram } from "../../ui/diagram/index.tsx";
import { rolesModel } from "../../ui/diagram/roles.ts";
import { text } from "./strings.ts";

export function Placeholder(): JSX.Element {
  const label = (): string => Object.entries(text().roles).flat().join(" ");
  return <Diagram model={rolesModel()} label={label()} testid="welcome-diagram" isPicture fills />;
}
