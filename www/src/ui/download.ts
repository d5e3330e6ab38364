// Saves data from the page as a file.

/** A browser needs the URL until the download has begun. */
const REVOKE_MS = 60_000;

export function download(data: Blob, name: string): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(data);
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), REVOKE_MS);
}
