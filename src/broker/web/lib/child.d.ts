/** The content of an element. JSDoc cannot declare a recursive type. */
type Child = Node | string | number | false | null | undefined | Child[];
