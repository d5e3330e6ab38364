// The rooms and their members. A real app keeps them in its database.

import { randomUUID } from "node:crypto";

/** @typedef {{ id: string, name: string, owner: string, members: string[] }} Room */
/**
 * @typedef {object} Messaging
 * @property {(user: string) => Promise<unknown>} revokeTokens Makes Skylark refuse the user's existing tokens.
 * @property {(user: string, text: string) => Promise<unknown>} notify Sends to the user's inbox.
 */

const MAX_ROOMS = 10_000;
const MAX_MEMBERS = 50;
/** A token lists all rooms of its user, and must fit in 16 KiB. */
const MAX_ROOMS_PER_USER = 50;

/** An error that the page shows to the user. */
export class RequestError extends Error {
  /**
   * @param {number} status
   * @param {string} message
   */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

export class Rooms {
  /** @type {Map<string, Room>} */
  #rooms = new Map();
  #messaging;

  /** @param {Messaging} messaging */
  constructor(messaging) {
    this.#messaging = messaging;
  }

  /** @param {string} user */
  of(user) {
    return [...this.#rooms.values()].filter(({ members }) => members.includes(user));
  }

  /**
   * Returns the room's ID, which names its lite topic. It is random, so a new room never has an old room's messages.
   *
   * @param {string} owner
   * @param {string} name
   */
  create(owner, name) {
    if (this.#rooms.size >= MAX_ROOMS) throw new RequestError(409, `The app is at its limit of ${MAX_ROOMS} rooms.`);
    const room = { id: randomUUID(), name, owner, members: [] };
    this.#join(room, owner);
    this.#rooms.set(room.id, room);
    this.#announce([owner], `${owner} created ${name}.`);
    return room.id;
  }

  /**
   * @param {string} owner
   * @param {string} id
   * @param {string} user
   */
  add(owner, id, user) {
    const room = this.#ownedBy(owner, id);
    if (room.members.includes(user)) return;
    this.#join(room, user);
    this.#announce(room.members, `${owner} added ${user} to ${room.name}.`);
  }

  /**
   * Resolves when Skylark enforces the removal, whatever the user's page does.
   *
   * @param {string} owner
   * @param {string} id
   * @param {string} user
   */
  async remove(owner, id, user) {
    const room = this.#ownedBy(owner, id);
    if (user === owner || !room.members.includes(user))
      throw new RequestError(400, "Choose another member of the room.");
    // The membership changes first. Otherwise the user could fetch a new token that still grants the room.
    room.members = room.members.filter((member) => member !== user);
    try {
      await this.#messaging.revokeTokens(user);
    } catch (error) {
      console.error(`Cannot revoke the tokens of ${user}: ${error}`);
      if (!room.members.includes(user)) room.members.push(user);
      throw new RequestError(503, `Skylark did not confirm the removal, so ${user} is still a member. Try again.`);
    }
    this.#announce([...room.members, user], `${owner} removed ${user} from ${room.name}.`);
  }

  /**
   * @param {Room} room
   * @param {string} user
   */
  #join(room, user) {
    if (room.members.length >= MAX_MEMBERS)
      throw new RequestError(409, `A room can have at most ${MAX_MEMBERS} members.`);
    if (this.of(user).length >= MAX_ROOMS_PER_USER)
      throw new RequestError(409, `${user} is at the limit of ${MAX_ROOMS_PER_USER} rooms.`);
    room.members.push(user);
  }

  /**
   * @param {string} user
   * @param {string} id
   */
  #ownedBy(user, id) {
    const room = this.#rooms.get(id);
    if (room?.owner !== user) throw new RequestError(403, "Only the room's owner can change its members.");
    return room;
  }

  /**
   * Makes the users' pages reload their rooms. Access does not depend on these notices.
   *
   * @param {readonly string[]} users
   * @param {string} text
   */
  #announce(users, text) {
    for (const user of users) {
      this.#messaging.notify(user, text).catch((error) => console.error(`Cannot notify ${user}: ${error}`));
    }
  }
}
