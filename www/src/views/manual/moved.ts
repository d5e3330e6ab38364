// The pages of the manual that were renamed or merged. Links to their former names keep working.

/**
 * Maps a former page to the current one. A name is the file's path without ".md". A target may end with "#section",
 * which is shown unless the link names a section that the current page has.
 */
export const MOVED: Readonly<Record<string, string>> = {};
