// Makes `navigator.language` a valid language tag. Import this module before uPlot.
//
// WebKitGTK reports the process's POSIX locale, which can be "C". uPlot passes `navigator.language` to `Intl` while it
// loads, and the resulting RangeError would prevent the whole page from starting.

try {
  Intl.getCanonicalLocales(navigator.language);
} catch {
  Object.defineProperty(navigator, "language", { value: "en-US" });
}
