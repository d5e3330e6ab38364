// DOM helpers. They never interpret text as HTML.

/** @param {string} id */
export function element(id) {
  return /** @type {HTMLElement} */ (document.getElementById(id));
}

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Partial<HTMLElementTagNameMap[Tag]>} properties
 * @param {(Node | string)[]} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function create(tag, properties, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children);
  return node;
}

/**
 * Enables a form, and shows the text or the error from `action` in its `output` element. A failure keeps the input.
 *
 * @param {string} id
 * @param {(fields: Record<string, string>) => Promise<unknown>} action
 */
export function onSubmit(id, action) {
  const form = /** @type {HTMLFormElement} */ (element(id));
  const button = /** @type {HTMLButtonElement} */ (form.querySelector("button"));
  const output = /** @type {HTMLOutputElement} */ (form.querySelector("output"));
  const inputs = [...form.querySelectorAll("input")];
  button.disabled = false;
  form.onsubmit = async (event) => {
    event.preventDefault();
    const fields = Object.fromEntries(inputs.map(({ name, value }) => [name, value]));
    button.disabled = true;
    output.value = "";
    try {
      const result = await action(fields);
      // The user may already be typing the next message.
      if (inputs.every(({ name, value }) => fields[name] === value)) form.reset();
      if (typeof result === "string") output.value = result;
    } catch (error) {
      output.value = messageOf(error);
    }
    button.disabled = false;
  };
}

/** @param {unknown} error */
export function showError(error) {
  element("error").textContent = messageOf(error);
}

/** @param {unknown} error */
function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}
