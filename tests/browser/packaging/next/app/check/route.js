import { checkEntryPoints } from "./backend.js";

/** @returns {Promise<Response>} */
export async function GET() {
  return new Response(await checkEntryPoints());
}
