// The products and their initial prices. The center changes prices through the topic `prices`.

export const PRODUCTS = [
  { id: "espresso", name: "Espresso", cents: 280 },
  { id: "cappuccino", name: "Cappuccino", cents: 420 },
  { id: "tea", name: "Green tea", cents: 300 },
  { id: "juice", name: "Orange juice", cents: 450 },
  { id: "croissant", name: "Croissant", cents: 340 },
  { id: "bagel", name: "Bagel", cents: 390 },
  { id: "sandwich", name: "Sandwich", cents: 750 },
  { id: "cake", name: "Carrot cake", cents: 480 },
  { id: "cookie", name: "Cookie", cents: 220 },
];
