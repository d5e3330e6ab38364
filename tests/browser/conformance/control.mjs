// Lets a test call the operator of a broker in another process.

/**
 * Runs the operation in the request's body, which is `[NAME, ...ARGUMENTS]`.
 *
 * @param {import("skylark-mq/admin").Operator} operator
 * @param {Request} request
 */
export async function serveOperator(operator, request) {
  const [name, ...args] = await request.json();
  const result = await operator[name](...args);
  const messages = result.messages?.map(({ messageId, properties }) => ({ messageId, properties }));
  return Response.json({ ...result, messages });
}

/**
 * @param {string} url
 * @returns {import("skylark-mq/admin").Operator}
 */
export function remoteOperator(url) {
  const call = async (...operation) => {
    const response = await fetch(`${url}/operator`, { method: "POST", body: JSON.stringify(operation) });
    if (!response.ok) throw new Error(`${operation[0]} failed: ${await response.text()}`);
    return response.json();
  };
  return new Proxy({}, { get: (_, name) => call.bind(null, name) });
}
